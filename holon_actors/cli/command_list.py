"""The name and one-line summary of every `holon` command.

Importing a command's module is slow, so `holon --help` and the check of a configuration file use
this list instead. The command `NAME` is defined in `commands/NAME.py`.
"""

# The sections of `holon --help`. A command's line is the first line of its own help.
TOPICS = {
    "Inspect a running system": {
        "ls": "List actors, or the systems on this machine.",
        "tree": "Show the supervision tree.",
        "ps": "Show each actor's state, mailbox and current message.",
        "top": "Show a live table of actors, busiest first.",
        "trace": "Print messages as actors handle them.",
        "dashboard": "Serve a live web dashboard for a system or a store.",
        "dump": "Write a diagnostic file for a bug report.",
    },
    "Control a running system": {
        "tell": "Send a message to an actor.",
        "ask": "Send a message to an actor and print the reply.",
        "stop": "Stop an actor and wait until it has stopped.",
        "attach": "Open an interactive prompt for a running system.",
    },
    "Run and test flows": {
        "run": "Run a flow and print its result.",
        "test": "Run a flow against a file of test cases.",
        "debug": "Step through a flow, with breakpoints.",
        "inspect": "Show the signature, schemas and graph of each flow in a file.",
        "visualize": "Draw a flow's graph as DOT, Mermaid, Markdown, JSON or SVG.",
    },
    "Serve flows": {
        "serve": "Serve the flows of a file over HTTP, gRPC or the mesh.",
        "node": "Serve the flows of a file as a mesh node, and host its actors.",
        "call": "Call a flow in the mesh and print its result.",
        "mesh": "Show the services of a mesh, with their health and latency.",
        "consume": "Run a flow on each message of a Kafka topic or Redis stream.",
        "dlq": "List, show, replay or drop messages in a dead-letter queue.",
    },
    "Clusters and durable jobs": {
        "cluster": "Manage a local cluster that runs in the background.",
        "coordinator": "Accept jobs and distribute their tasks to workers.",
        "worker": "Run tasks for a coordinator, or the durable jobs of a store.",
        "submit": "Submit a job to a coordinator or a store, and print its ID.",
        "jobs": "List, show, wait for, cancel or resume jobs.",
        "schedules": "List, store or delete the schedules of a store.",
        "entities": "List, show, ask or check stored actors.",
        "store": "Copy a store, or print the SQL that creates one.",
        "raft": "Inspect Raft groups and change their membership.",
    },
    "Set up": {
        "keygen": "Generate a key pair for encrypted connections.",
        "doctor": "Check the installation and its optional packages.",
        "bench": "Benchmark this installation.",
    },
}
COMMANDS = {name: line for topic in TOPICS.values() for name, line in topic.items()}
