"""Reads the standard `OTEL_*` variables. A value that cannot be used gives one warning.

Headers, certificates, compression and the resource are left to the SDK of OpenTelemetry.
"""

import logging
import math
import os
from typing import NamedTuple
from urllib.parse import urlsplit

_LOCAL_URL = "http://localhost:4318"
_TIMEOUT_S = 10.0
# The standard gives a timeout in milliseconds, but the SDK for Python reads it as seconds. So a
# number below this one counts as seconds.
_MILLISECONDS_MIN = 100
# The share of traces that each sampler records. For None, it is in `OTEL_TRACES_SAMPLER_ARG`.
_SAMPLERS = {"always_on": 1.0, "always_off": 0.0, "traceidratio": None}

_logger = logging.getLogger("holon_actors")


class Collector(NamedTuple):
    """Where spans are sent."""

    url: str  # For HTTP, this includes the path.
    is_grpc: bool = False


class Sampler(NamedTuple):
    """Which traces are recorded."""

    share: float
    follows_callers: bool = True  # A trace that a caller has started keeps the caller's decision.


def collector_at(url: str) -> Collector:
    """Return the collector that takes OTLP over HTTP at a URL, with or without the usual path."""
    return Collector(url.rstrip("/").removesuffix("/v1/traces") + "/v1/traces")


def configured_collector() -> Collector | None:
    """Return the collector that the environment names, if it names one and traces are enabled."""
    if _is_disabled() or not _exports_otlp():
        return None
    name, url = _exporter_setting("ENDPOINT")
    if not url and not _value("OTEL_TRACES_EXPORTER"):
        return None
    if _is_grpc():
        return Collector(url or "http://localhost:4317", is_grpc=True)
    if url and not _is_http_url(url):  # the value is not shown, as it may contain a password
        _logger.warning("%s is not a URL such as http://HOST:4318: no traces are sent", name)
        return None
    if url and "_TRACES_" in name:  # by the standard, this variable has the complete path
        return Collector(url)
    return collector_at(url or _LOCAL_URL)


def sampler(default: float) -> Sampler:
    """Return the sampler that the environment names, or one with the share `default`."""
    setting = _value("OTEL_TRACES_SAMPLER")
    name = setting.lower().removeprefix("parentbased_")
    if name not in _SAMPLERS:
        if setting:
            text = "OTEL_TRACES_SAMPLER=%r is ignored: expected %s, or parentbased_ and one of them"
            _logger.warning(text, setting, ", ".join(_SAMPLERS))
        return Sampler(default)
    share = _SAMPLERS[name]
    if share is None:
        share = _ratio(default)
    return Sampler(share, follows_callers=setting.lower().startswith("parentbased_"))


def timeout_s() -> float:
    """Return the time limit for sending one batch."""
    name, setting = _exporter_setting("TIMEOUT")
    number = _number(setting)
    if 0 < number < math.inf:
        return number if number < _MILLISECONDS_MIN else number / 1000
    if setting:
        _logger.warning("%s=%r is ignored: expected milliseconds, more than 0", name, setting)
    return _TIMEOUT_S


def _is_disabled() -> bool:
    setting = _value("OTEL_SDK_DISABLED")
    if setting.lower() not in ("", "true", "false"):
        _logger.warning("OTEL_SDK_DISABLED=%r is ignored: expected true or false", setting)
    return setting.lower() == "true"


def _exports_otlp() -> bool:
    setting = _value("OTEL_TRACES_EXPORTER")
    names = {name.strip().lower() for name in (setting or "otlp").split(",")}
    if not names <= {"otlp", "none"}:
        effect = "" if "otlp" in names else ", so no traces are sent"
        _logger.warning("OTEL_TRACES_EXPORTER=%r: Holon exports only to otlp%s", setting, effect)
    return "otlp" in names and "none" not in names


def _is_grpc() -> bool:
    name, setting = _exporter_setting("PROTOCOL")
    if setting.lower() not in ("", "grpc", "http/protobuf"):
        _logger.warning("%s=%r is not supported: traces are sent as http/protobuf", name, setting)
    return setting.lower() == "grpc"


def _ratio(default: float) -> float:
    setting = _value("OTEL_TRACES_SAMPLER_ARG")
    ratio = _number(setting or "1")
    if 0 <= ratio <= 1:
        return ratio
    _logger.warning("OTEL_TRACES_SAMPLER_ARG=%r is ignored: expected a number from 0 to 1", setting)
    return default


def _exporter_setting(suffix: str) -> tuple[str, str]:
    """Return the name and the value of `OTEL_EXPORTER_OTLP_TRACES_<suffix>`.

    If that variable is not set, return those of `OTEL_EXPORTER_OTLP_<suffix>`.
    """
    name = f"OTEL_EXPORTER_OTLP_TRACES_{suffix}"
    if not _value(name):
        name = f"OTEL_EXPORTER_OTLP_{suffix}"
    return name, _value(name)


def _is_http_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        return parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False


def _number(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return math.nan


def _value(name: str) -> str:
    return os.environ.get(name, "").strip()
