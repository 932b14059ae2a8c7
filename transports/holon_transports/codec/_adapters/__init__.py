"""The adapters for classes of Python and of libraries, which `codec.adapters` finds by name.

Most of these modules import their library, so each is loaded only when one of its values is sent or
received. Do not import them here, or from the rest of the codec.

    standard            Python's standard library
    numpy               the values that `_packing.arrays` leaves, such as masked arrays
    pandas              tables, series, indexes and scalars
      pandas_columns    columns as one Arrow stream
      pandas_objects    columns of Python objects
      pandas_times      time zones and frequencies
    polars, pyarrow     their tables and columns, as Arrow streams
      arrow_stream      checks a stream before a library reads it
    torch               tensors, with their shapes and dtypes
    pydantic            URLs
"""
