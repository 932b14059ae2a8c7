"""`Ok` and `Err` are serialized without a registration."""

import subprocess
import sys

import pytest
from holon_transports import CodecError
from holon_transports.codec import dumps, loads

from holon_actors import Err, Ok, flow
from holon_actors.actors import RemoteError
from holon_actors.actors.remote.error_codec import remote_traceback
from holon_actors.mesh.plain_results import without_classes


class OutOfStock(Exception):
    pass


@flow
def inverse(x: int) -> float:
    return 1 / x


def test_outcomes_arrive_equal_and_an_error_has_its_traceback():
    sent = [inverse.result()(x) for x in (2, 0)]
    good, bad = loads(dumps(sent))
    assert [good, bad] == sent
    assert "return 1 / x" in remote_traceback(bad.error)


def test_an_error_of_an_unregistered_class_arrives_as_a_remote_error():
    error = loads(dumps(Err(OutOfStock("no tea")))).error
    assert type(error) is RemoteError
    assert "OutOfStock: no tea" in str(error)


def test_an_err_without_an_exception_is_rejected():
    with pytest.raises(CodecError, match="must contain an exception, not a str"):
        dumps(Err("bad"))


def test_plain_results_keep_their_outcomes():
    failed = Err(ValueError("bad"))
    assert without_classes([Ok((1, 2)), failed]) == [Ok([1, 2]), failed]


@pytest.mark.system
def test_a_program_that_has_imported_only_the_codec_receives_outcomes():
    code = "import sys, holon_transports.codec as c; print(c.loads(sys.stdin.buffer.read()))"
    data = dumps([Ok(1), Err(KeyError("a"))])
    done = subprocess.run([sys.executable, "-c", code], input=data, capture_output=True, check=True)
    assert done.stdout == b"[Ok(value=1), Err(error=KeyError('a'))]\n"
