"""YAML, and the texts that its versions read differently."""

import sys

import pytest

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats.yaml_text import parse_yaml
from holon_actors.errors import MissingExtra


def read(text, **options):
    pytest.importorskip("yaml")
    return parse_yaml(text, "here", **options)


def test_yaml_has_the_values_of_json():
    text = """
    name: bolt
    sizes: [1, 2.5, 0x10, -3, 1.0e+3]
    made: 2024-03-01
    at: 12:30
    unknown: [., -., +.]
    shipped: true
    note: ~
    1: "5"
    """
    value, notes = read(text)
    assert notes == ()
    assert value == {
        "name": "bolt",
        "sizes": [1, 2.5, 16, -3, 1000.0],
        "made": "2024-03-01",
        "at": "12:30",
        "unknown": [".", "-.", "+."],
        "shipped": True,
        "note": None,
        "1": "5",
    }


@pytest.mark.parametrize("text", ["no", "Yes", "on", "012", "-007", "1_000", "1e3", "0o17"])
def test_texts_that_yaml_versions_read_differently_stay_text_with_a_note(text):
    value, (note,) = read(f"country: {text}\n")
    assert value == {"country": text}
    assert note.startswith(f'line 1: {text} is read as the string "{text}"')
    assert read(f"country: '{text}'\n") == ({"country": text}, ())
    assert read(f"country: !!str {text}\n") == ({"country": text}, ())
    assert read(f"{text}: 1\n") == ({text: 1}, ())


def test_many_notes_are_summed_up():
    _, notes = read("[no, no, no, no, no]")
    assert len(notes) == 4
    assert notes[-1].startswith("2 more")


def test_aliases_are_copies_and_merged_mappings_can_be_changed():
    value, _ = read("base: &b {x: [1], y: 2}\nmore: {<<: *b, y: 3}\nsame: *b\n")
    assert value["more"] == {"x": [1], "y": 3}
    assert value["same"] == value["base"]
    assert value["same"]["x"] is not value["base"]["x"]


def test_numbers_can_keep_all_digits():
    assert read("[0.10]", exact=True)[0][0].text == "0.10"


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", "empty"),
        ("# nothing", "empty"),
        ("a: 1\n---\na: 2\n", "a second document starts at line 2"),
        ("a: 1\nb: 2\na: 3", "duplicate key 'a' at line 3 column 1"),
        ("a: [1", "at line "),
        ("a:\n\t- 1", "line 2 column 1"),
        ("a: .inf", ".inf is not a JSON number at line 1 column 4"),
        ("a: !!python/object/apply:os.getcwd []", "is unknown"),
        ("? [a]\n: 1", "a key is a list"),
        ("a: &a [*a]", "has no value yet"),
        ("a: {<<: 1}", "needs a mapping"),
        ("- " * 1000 + "1", "nested too deeply"),
        ("[" * 100_000, "not YAML"),
    ],
)
def test_other_yaml_is_refused_with_its_place(text, says):
    with pytest.raises(InputRejected) as caught:
        read(text)
    assert says in str(caught.value)


def test_aliases_cannot_stand_for_more_than_the_text_allows():
    lines = ["a: &a [1, 1, 1, 1, 1, 1, 1, 1, 1, 1]"]
    for name, before in zip("bcdefghi", "abcdefgh", strict=True):
        lines.append(f"{name}: &{name} [{', '.join([f'*{before}'] * 10)}]")
    with pytest.raises(InputRejected, match="aliases expand"):
        read("\n".join(lines))


def test_without_the_package_the_extra_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "yaml", None)
    with pytest.raises(MissingExtra, match=r"holon-actors\[yaml\]"):
        parse_yaml("a: 1", "here")
