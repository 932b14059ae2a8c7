"""The texts of the first page of the API reference: the main names, and how Holon is tested."""

INTRODUCTION = """# API reference

These pages have the signatures and docstrings of all public names, by package.
Times are in seconds, and a [`Duration`](#duration) may also be a string such as "5s".

## Main names

Most programs need only a few of the following names. You can import all of them from
`holon_actors`, along with [`flows`](flows.md), which has combinators such as `flows.map`.
"""

# For each task, its names with their page and their use.
TASKS = {
    "Write flows": {
        "flow": ("flows", "Turn a function into a flow."),
        "Flow": ("flows", "A typed function that you can compose and serve."),
        "resource": ("flows", "Open and close a dependency, such as a pool."),
        "needs": ("flows", "Pass a resource to a flow."),
    },
    "Run them": {
        "Engine": ("runtime", "Run flows concurrently, within limits."),
        "HttpServer": ("http", "Serve flows over HTTP."),
        "GrpcServer": ("grpc", "Serve flows over gRPC."),
        "KafkaRunner": ("kafka", "Run a flow on the records of a topic."),
        "RedisStreamConsumer": ("redis", "Run a flow on the entries of a stream."),
    },
    "Survive crashes": {
        "DurableEngine": ("durable", "Run flows as jobs in a database."),
        "Schedule": ("durable", "Create a job at each time of a cron expression."),
        "StoredActor": ("durable", "An actor for each key, with its state in a database."),
        "transact": ("durable", "Change several stored actors in one transaction."),
    },
    "Write actors": {
        "Actor": ("actors", "The base class of your actors."),
        "ActorSystem": ("actors", "Spawn actors, and connect to other nodes."),
        "ActorRef": ("actors", "Send messages to an actor with `tell` and `ask`."),
        "handler": ("actors", "Make a method of an actor a message."),
        "message": ("actors", "Define a message that can be sent to other nodes."),
        "Supervisor": ("actors", "Restart child actors that fail."),
    },
    "Use many machines": {
        "MeshNode": ("mesh", "Offer flows as services."),
        "Router": ("mesh", "Call services, with load balancing and retries."),
        "Coordinator": ("distributed", "Distribute jobs across workers."),
        "Worker": ("distributed", "Run the tasks of a coordinator."),
    },
    "Catch errors": {"HolonError": ("errors", "The base class of Holon's errors.")},
}
MAIN_NAMES = {name: entry for names in TASKS.values() for name, entry in names.items()}

TESTING = """## How each part is tested

The *simulation* runs the real code under random faults and orders of events. Each size is the
largest that was run, on one machine with two cores. It is not a limit, but nothing is known beyond
it.

| Part | Tested with | Up to |
|---|---|---|
| Flows and the engine | Each combinator with streams, resources and faults | One machine |
| Actors | Random supervision trees | A million actors |
| Nodes, mesh | The simulation; real slow links and name servers | [See Performance][sizes] |
| Coordinator | The simulation; killed and stalled processes | A million tasks; [workers][sizes] |
| Raft | The simulation; planted bugs; killed processes | A million log entries |
| Durable jobs | The simulation; SQLite and PostgreSQL | A million stored jobs; 32 workers |
| Stored actors | The simulation; SQLite and PostgreSQL | A million stored, 10,000 active |
| HTTP, gRPC | Real clients, compared with a plain engine | One machine |
| Kafka, Redis | Real brokers; killed consumers | 500 partitions |
| Celery, Dask, Ray | Their real workers | One machine |

[sizes]: ../performance.md#how-large-holon-can-get
"""
