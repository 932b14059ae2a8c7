"""A server follows the logging of the application, in real processes."""

import json
import re
import urllib.error
import urllib.request

import pytest

pytestmark = pytest.mark.system

FLOWS = """
import logging, logging.config, threading, warnings
from holon_actors import flow, needs, resource

FORMAT = "own %(name)s: %(message)s"
HANDLERS = dict(
    version=1,
    formatters=dict(own=dict(format=FORMAT)),
    handlers=dict(own={{"class": "logging.StreamHandler", "formatter": "own"}}),
)
OWN = dict(handlers=["own"], level="INFO")
{at_import}

@resource
def log() -> logging.Logger:
    {in_resource}
    return logging.getLogger("shop")

def sell(place, log):
    log.info("sold in a %s", place)
    {in_flow}
    raise RuntimeError(f"failed in a {{place}}")

@flow
def thread(*, log: logging.Logger = needs(log)) -> None:
    sell("thread", log)

@flow(isolation="process")
def process(*, log: logging.Logger = needs(log)) -> None:
    sell("process", log)
"""


@pytest.fixture
def logged(start_holon, write):
    """Serve the flows with some code in them, and call both. Returns what stderr has."""

    def serve(*options, at_import="", in_resource="", in_flow=""):
        source = FLOWS.format(at_import=at_import, in_resource=in_resource, in_flow=in_flow)
        server = start_holon("serve", write("shop.py", source), "--http=0", "--json", *options)
        url = json.loads(server.stdout.readline())["http"]
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for name in ("thread", "process"):
            request = urllib.request.Request(f"{url}/{name}", method="POST")
            with pytest.raises(urllib.error.HTTPError) as raised:
                opener.open(request, timeout=40)
            raised.value.close()
        server.terminate()
        return server.communicate(timeout=40)[1]

    return serve


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("setup", "options", "has_root"),
    [
        ({"at_import": "logging.config.dictConfig(HANDLERS | dict(root=OWN))"}, [], True),
        ({"in_resource": "logging.config.dictConfig(HANDLERS | dict(root=OWN))"}, [], True),
        ({"in_resource": "logging.basicConfig(format=FORMAT, level=20)"}, ["--processes=1"], True),
        (
            {"at_import": "logging.config.dictConfig(HANDLERS | dict(loggers=dict(shop=OWN)))"},
            [],
            False,
        ),
    ],
)
def test_each_record_is_written_once_by_the_applications_handler_if_it_has_one(
    logged, setup, options, has_root
):
    log = logged(*options, **setup)
    for place in ("thread", "process"):
        assert re.findall(f".*sold in a {place}", log) == [f"own shop: sold in a {place}"]
        (failure,) = re.findall(f".*flow '{place}' failed", log)
        assert failure.startswith("own ") == has_root


def test_a_json_log_has_warnings_and_uncaught_exceptions_of_all_processes(logged):
    log = logged(
        "--log-format=json",
        at_import="logging.warning('imported'); warnings.warn('old import')",
        in_flow="warnings.warn(f'old {place}'); "
        "t = threading.Thread(target=lambda: {}[place], name=place); t.start(); t.join()",
    )
    records = [json.loads(line) for line in log.splitlines() if not line.startswith("draining")]
    messages = "\n".join(each["message"] for each in records)
    for text in ("imported", "old import", "old thread", "old process"):
        assert text in messages
    for place in ("thread", "process"):
        (uncaught,) = [each for each in records if f"in thread '{place}'" in each["message"]]
        assert uncaught["traceback"].endswith(f"KeyError: '{place}'")
        (failure,) = [each for each in records if f"flow '{place}' failed" in each["message"]]
        frames = re.findall(r'File ".*", line \d+, in (\w+)', failure["traceback"])
        assert frames == [place, "sell"]


def test_the_error_that_ends_a_server_is_a_record_of_its_json_log(real_holon, write):
    file = write("broken.py", "raise OSError('no disk')")
    ended = real_holon("worker", file, "--store=:memory:", "--log-format=json")
    record = json.loads(ended.err)
    assert (record["level"], "no disk" in record["message"]) == ("error", True)


@pytest.fixture
def announced(start_holon, environment, tmp_path):
    """Start and stop a coordinator. Returns what stdout has."""
    environment["XDG_RUNTIME_DIR"] = str(tmp_path)

    def serve(*options):
        server = start_holon("coordinator", "--bind=tcp://127.0.0.1:0", *options)
        line = server.stdout.readline()
        server.terminate()
        return line + server.communicate(timeout=40)[0]

    return serve


def test_with_a_json_log_the_json_line_of_the_start_is_also_a_record(announced):
    assert json.loads(announced("--json")).keys() == {"address"}
    record = json.loads(announced("--json", "--log-format=json"))
    assert record.keys() == {"address", "time", "level", "logger", "message"}
    assert record["message"] == f"accepting jobs at {record['address']}"


def test_with_a_json_log_alone_a_script_reads_the_address_from_the_text_of_the_start(announced):
    assert re.fullmatch(r"accepting jobs at tcp://[\d.:]+\n", announced("--log-format=json"))
