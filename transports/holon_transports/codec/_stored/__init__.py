"""Implements `codec.stored`: values that outlive the code that wrote them.

Where to find what:

    encoder       writes each value with the definitions of all its classes
    decoder       reads a value with the current classes, or without them
    identity      says which class a stored name means
    carrying      keeps the stored fields that the classes in a state lack
    columns       reads a list of objects of one class field by field, which is faster
    extensions    lets a layer above the codec store its own types, such as exceptions
"""
