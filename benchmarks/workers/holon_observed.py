"""The `tell` of the kernel, while metrics are measured or traces are recorded."""

from benchmarks.workers._serve import on_loop, options, serve, warm_up_size
from benchmarks.workers.holon_kernel import _tell_all
from holon_actors import ActorSystem
from holon_actors.viz import TraceRecorder, metrics_registry

SAMPLE = 0.01


async def with_metrics(count: int) -> float:
    """Messages handled per second after the metrics were read once."""
    async with ActorSystem("bench") as system:
        if "off" not in options():
            list(metrics_registry(system).collect())
        return await _rate(system, count)


async def with_traces(count: int) -> float:
    """Messages handled per second while some of the traces are recorded."""
    async with ActorSystem("bench") as system:
        if "off" in options():
            return await _rate(system, count)
        with TraceRecorder(system, sample=SAMPLE):
            return await _rate(system, count)


async def _rate(system: ActorSystem, count: int) -> float:
    await _tell_all(system, warm_up_size(count))
    return count / await _tell_all(system, count)


if __name__ == "__main__":
    serve(
        {
            "tell-metrics": on_loop(with_metrics),
            "tell-traces": on_loop(with_traces),
        }
    )
