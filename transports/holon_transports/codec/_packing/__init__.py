"""The packed form of values: what msgpack is given, and what it returns.

Where to find what:

    marks       how a type that msgpack lacks is written, such as a tuple or a date
    lowering    converts a value to types that msgpack can pack
    lifting     converts what msgpack has unpacked back to the value
    frames      unpacks bytes, without trusting the lengths that they announce
    rows        recognizes lists of JSON objects, which need no conversion
    arrays      numpy's arrays and scalars
    zones       time zones
"""
