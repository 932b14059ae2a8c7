"""Formats and encodings of documents."""

import bz2
import codecs
import gzip
import io
import json
import lzma
import zipfile

import pytest

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats import FORMATS, Document, format_of, parse_text, text_of
from holon_actors.cli.options import params

CITY = '{"city": "Köln", "team": "東京"}\r\n'


def read(content, form="json", limit=10_000, **options):
    return parse_text(text_of(content, "here", limit), "here", form, **options).value


@pytest.mark.parametrize(
    ("name", "form"),
    [
        ("rows.jsonl", "jsonl"),
        ("rows.NDJSON", "jsonl"),
        ("rows.csv.gz", "csv"),
        ("rows.tsv", "csv"),
        ("a.b/settings.yml", "yaml"),
        ("settings.toml", "toml"),
        ("data.json", "json"),
        ("data.txt", None),
        ("csv", None),
    ],
)
def test_the_ending_of_a_name_tells_the_format(name, form):
    assert format_of(name) == form


def test_the_option_has_all_formats():
    assert params.FORMATS == FORMATS


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_unicode_is_read_with_and_without_a_byte_order_mark(encoding):
    assert read(CITY.encode(encoding)) == json.loads(CITY)
    assert read(("\ufeff" + CITY).encode(encoding)) == json.loads(CITY)


@pytest.mark.parametrize(
    ("content", "says"),
    [
        ('[1,\n"Köln"]'.encode("cp1252"), "not UTF-8 at line 2: save it as UTF-8"),
        (codecs.BOM_UTF8 + '[1,\n"ö"]'.encode("cp1252"), "not UTF-8 at line 2"),
        ('["\u010a",\n"Köln"]'.encode("utf-16")[:-1], "at line 2: save it as UTF-8"),
        (b'[1,\n"\0"]', "NUL character at line 2: save it as UTF-8"),
    ],
)
def test_other_encodings_are_refused_with_place_and_remedy(content, says):
    with pytest.raises(InputRejected) as caught:
        read(content)
    assert says in str(caught.value)


def zip_of(*names):
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for name in names:
            archive.writestr(name, "[1]")
    return content.getvalue()


BINARY = {
    "zip": (lambda: zip_of("orders.json"), "a ZIP archive: unpack it"),
    "empty zip": (zip_of, "a ZIP archive: unpack it"),
    "zip in gzip": (lambda: gzip.compress(zip_of("orders.json")), "a ZIP archive"),
    "xlsx": (lambda: zip_of("[Content_Types].xml", "xl/workbook.xml"), ".xlsx or .ods as CSV"),
    "xls": (lambda: bytes.fromhex("d0cf11e0a1b11ae1") + bytes(16), "save the workbook as CSV"),
    "bzip2": (lambda: bz2.compress(b"[1]"), "not with gzip: unpack it"),
    "xz": (lambda: lzma.compress(b"[1]"), "not with gzip: unpack it"),
    "SQLite": (lambda: b"SQLite format 3\0\x10\0", "export its data"),
}


@pytest.mark.parametrize(("make", "cure"), BINARY.values(), ids=BINARY)
def test_a_binary_file_is_not_taken_for_text_in_another_encoding(make, cure):
    with pytest.raises(InputRejected, match=cure) as caught:
        read(make())
    assert "UTF-8" not in str(caught.value)


def test_a_text_that_starts_like_a_binary_format_is_read():
    assert text_of(b"BZh,PAR1\n1,2\n", "--input", 100) == "BZh,PAR1\n1,2\n"


def test_compressed_content_is_known_by_its_first_bytes():
    assert read(gzip.compress(b"[1,") + gzip.compress(b"2]") + b"\0\0") == [1, 2]


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (gzip.compress(b" " * 10_001), "larger than 10000 bytes"),
        (gzip.compress(b" " * 5_000) * 3, "larger than 10000 bytes"),
        (gzip.compress(b"[1]" * 50)[:-9], "damaged gzip data"),
        (gzip.compress(b"[1]") + b"x", "damaged gzip data"),
        (b"\x1f\x8b\0\0\0\0\0\0\0\0\0\0", "damaged"),
    ],
)
def test_compressed_content_is_limited_and_checked(content, says):
    with pytest.raises(InputRejected, match=says):
        read(content)


def test_json_lines_are_a_list_of_their_values():
    text = '{"a": "x\u2028y"}\r\n\n\ufeff{"a": 2}\n'
    assert read(text.encode(), "jsonl") == [{"a": "x\u2028y"}, {"a": 2}]
    with pytest.raises(InputRejected, match="not JSON Lines: Expecting value at line 3 column 2"):
        read(b"1\n\n[", "jsonl")


def test_lines_may_end_as_on_old_macs():
    assert read(b'{"a": 1}\r{"a": 2}\r', "jsonl") == [{"a": 1}, {"a": 2}]
    assert read(b"a = 1\rb = 2\r", "toml") == {"a": 1, "b": 2}


def test_a_file_without_json_lines_is_an_empty_list_with_a_note():
    assert parse_text("\n", "here", "jsonl").value == []
    assert parse_text("\n", "here", "jsonl").notes == ("here is empty, and read as an empty list",)


def test_json_lines_in_a_json_file_are_refused_with_the_right_format():
    with pytest.raises(InputRejected, match=r"Extra data at line 2 .*format jsonl"):
        read(b'{"a": 1}\n{"a": 2}')


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (" \n", "not JSON: empty"),
        ('{"a": 1,\n}', "comma"),  # Python 3.13 says so by itself
        ("// exported today\n[1]", "line 1 column 1; JSON has no comments"),
        ("{'a': 1}", 'line 1 column 2; strings need "straight double quotes"'),
        ("{\u201ca\u201d: 1}", 'strings need "straight double quotes"'),
        ("[1, None]", "line 1 column 5; write true, false or null"),
        ("```json\n[1]\n```", "remove the lines with ```"),
    ],
)
def test_what_is_nearly_json_is_refused_with_a_hint(text, says):
    with pytest.raises(InputRejected) as caught:
        read(text.encode())
    assert says in caught.value.reason


def test_toml_has_dates_as_json_has_them():
    text = b"day = 2024-03-01\nat = 07:30:00\n[part]\nmade = 2024-03-01T07:30:00Z\n"
    day = {"day": "2024-03-01", "at": "07:30:00"}
    assert read(text, "toml") == day | {"part": {"made": "2024-03-01T07:30:00+00:00"}}


@pytest.mark.parametrize(("form", "text"), [("json", "%s"), ("jsonl", "%s"), ("toml", "x = %s")])
def test_numbers_are_finite_and_can_keep_all_digits(form, text):
    def only(value):
        return value["x"] if form == "toml" else value[0] if form == "jsonl" else value

    exact = read((text % "0.10").encode(), form, exact=True)
    assert only(exact).text == "0.10"
    with pytest.raises(InputRejected, match="1e400 is too large"):
        read((text % "1e400").encode(), form)


def test_a_list_that_is_all_of_a_toml_file_may_be_its_value():
    document = parse_text("[[orders]]\ncount = 1\n", "here", "toml")
    assert document.value == {"orders": [{"count": 1}]}
    assert document.other == Document([{"count": 1}], has_rows=True)
    for text in ("a = 1", "a = []\nb = []", ""):
        assert parse_text(text, "here", "toml").other is None


def test_a_wrong_toml_file_is_refused_with_its_place():
    with pytest.raises(InputRejected, match=r"not TOML: .*line 2, column 5"):
        read(b"a = 1\nb = \n", "toml")
    with pytest.raises(InputRejected, match="inf is not a number"):
        read(b"a = inf", "toml")
    with pytest.raises(InputRejected, match="nested too deeply"):
        read(b"a = " + b"[" * 5000, "toml")
