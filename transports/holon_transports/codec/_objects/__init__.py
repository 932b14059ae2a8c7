"""Restores the user's objects as they were, for stored values and the values of flows.

A message is rebuilt by its constructor (see `classes`). That would not do for these objects,
because a validator or `__post_init__` that runs a second time may change them.

    structs       reads and restores dataclasses, models, named tuples and enums
    sqlmodel      the same for the rows of SQLModel; imported only for such a row
    attributes    finds the attributes that an object has beside its fields
    trials        finds out which of those attributes have to be stored
    states        sends the inputs and results of flows in this way
"""
