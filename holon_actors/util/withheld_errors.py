"""Decides which errors are *withheld*: without control rights, a dashboard shows only their class.

An error that Holon's code has raised may quote a value. So it is withheld, unless its class is
listed as free of values. The application's errors are not withheld.

A dashboard gets errors from stores and other processes as text, in which each has a *label*, such
as "KeyError: ". For one of Holon's own classes, the label is enough. For any other class, only the
traceback shows who has raised the error. Where such a text travels without its traceback, its label
gets a *mark*, as in "KeyError (raised in Holon): ".
"""

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from holon_actors.util.error_texts import is_holons_file, parse_frames
from holon_actors.util.user_errors import traceback_entries

# The texts of these classes have only names, ids, keys, paths, times and counts.
_FREE_OF_VALUES = """
    ActorLimitReached ActorNotFound AlreadyReplied AskDeadlock AskTimeout AttachClosed
    BaseExceptionGroup CallTimeout ClusterUnreachable CpuTimeExceeded DiskFull DiskLocked
    EngineClosed EngineOverloaded ExceptionGroup ExecutionCancelled ExecutionTimeout FileMissing
    FlowNotServed FlowTimeout FolderMismatch GroupMismatch HandlerCancelled HistoryGap JobCancelled
    JobNotFound JobTimeout KeyInUse LogCorrupted LogLost MailboxFull MemoryLimitExceeded
    MessageUnhandled MissingExtra NameTaken NewerFormat NoLeader NodeUnreachable NotInHandler
    PoisonMessage ProcessDied RequestRefused ServerDraining ServiceNotFound ServiceOverloaded
    SnapshotCorrupted StepInterrupted StorageClosed SyncFailed SystemNotRunning Terminated
    TooManyStreams WorkerCrashed WrongThread
"""
# All other classes that Holon raises, and that of pydantic. A test keeps this list complete.
_OTHER_CLASSES = """
    Abandoned ActorError ActorStopped ActorSystemException ActorSystemFailure
    ActorSystemRequestTimeout ActorSystemStartupFailure AmbiguousFlow AttachError
    AuthenticationFailed BatchFailed BlockedLoop BodyTooLarge BodyTooSlow BrokerRefused CallerLeft
    ChangeRefused ClassChanged ClusterError CodecError CommandFailed Compacted ConfigError
    ConsumerStuck ContentError CoordinatorUnreachable CopyFailed EndpointInUse EndpointRefused
    EngineError ExecutorCrashed FlowExited FlowFileNotFound FlowImportError FlowInputError
    FlowLoadError FlowNotFound FlowOutputError FlowSyntaxError GivenUp GrantNotHeld GraphvizFailed
    GraphvizMissing GrpcCallError GrpcCallTimeout GrpcServerUnreachable HandlerExited HolonError
    HttpCallError HttpCallTimeout HttpServerUnreachable InputTooLarge InvalidActorAddress
    InvalidActorSourceHash InvalidActorSpecification InvalidAddress InvalidCommand InvalidEndpoint
    InvalidFileName InvalidGossip InvalidSettings JobError JobNotKept JobPaused KeyFileError
    KeyReused KeyValueError LazyItemsFound LeaseNotFound LetterNotFound LockBusy LockLost
    MalformedEntries MalformedMessage MemberStopped MeshError MessageNotFound MessageRejected Misfit
    MissingInterface NameNeeded NoCompatibleSystemForActor NoFlows NoHealthyEndpoint NoJsonForm
    NoWorkers NotAFlow NotPartitionable NotPicklable NotStarted NotTheOldest NotYet OutcomeUnknown
    PacketError PoisonTask ProcessStartError ProposalTooLarge QueryFailed RaftError RemoteError
    RemoteFlowError RemoteProtocolError ResourceError ResponseCutOff RestartsExhausted ResultNotJson
    RolledBack RowRefused RuntimeFolderRefused ServingError SessionExpired SomeRefused SourceFailed
    SpawnRefused StageCancelled StateMismatch StateUnreadable StatementFailed StorageError
    StoreBroken StoreFailure StoreUnavailable StreamNeeded TableBlocked TableLocked TaskFailed
    TooLarge TransportClosed TransportError Undone Unfit UnknownClass UnknownEnumMember
    UnknownMember UnknownToReceiver UnpicklableActor UnpicklableFlow UnpicklableInput
    UnpicklableResult UnreadableEntry UnreadableSnapshot UnsendableResult UnsupportedByHolon Unwind
    ValidationError ValueTooLarge WasInline WorkerDied WorkerStartError WrongIsolation
"""
FREE_OF_VALUES = frozenset(_FREE_OF_VALUES.split())
WITHHELD_CLASSES = frozenset(_OTHER_CLASSES.split())

_MARK = " (raised in Holon)"
# This also matches the start of an error's `repr`.
_LABEL = re.compile(rf"\b(?P<name>\w+)(?P<mark>{re.escape(_MARK)})?(?P<end>: |\()")
# In a traceback, these lines start the next error of a chain or a group, or stand for a cut.
_SEPARATOR = re.compile(
    r"^[ |]*(?:The above exception was|During handling of the above|\+[-+]+ \d+ -|\[.* left out\])",
    re.MULTILINE,
)
# The line of an error in a traceback. Only the margin of a group may come before it.
_HEADLINE = re.compile(r"^(?: *\| )*(?:[\w.<>]+\.)?(\w+): ", re.MULTILINE)


class Label(NamedTuple):
    """The class of an error within a text, and the position of that name."""

    name: str
    start: int


def find_withheld(text: str) -> list[Label]:
    """Return the labels of the withheld errors in a text, which may have a traceback."""
    raised_names = set(_find_raised_in_holon(text))
    return [
        Label(label["name"], label.start())
        for label in _LABEL.finditer(text)
        if label["mark"] or label["name"] in WITHHELD_CLASSES or label["name"] in raised_names
    ]


def mark_by_traceback(text: str, traceback: str) -> str:
    """Return a text about an error, with the marks that the error's traceback calls for."""
    raised_names = set(_find_raised_in_holon(traceback))

    def mark(label: re.Match[str]) -> str:
        if label["mark"] or label["name"] not in raised_names:
            return label[0]
        start_of_repr = label[0] if label["end"] == "(" else ""
        return f"{label['name']}{_MARK}: {start_of_repr}"

    return _LABEL.sub(mark, text) if raised_names else text


def mark_by_error(text: str, error: BaseException) -> str:
    """Like `mark_by_traceback`, for an error of this process."""
    return mark_by_traceback(text, "".join(traceback_entries(error, error.__traceback__)))


def label_if_withheld(text: str, error: BaseException) -> str:
    """Return the text of an error, which gets a label if the error is withheld."""
    labelled = mark_by_error(f"{type(error).__name__}: {text}", error)
    is_withheld = any(label.start == 0 for label in find_withheld(labelled))
    return labelled if is_withheld else text


def join_tracebacks(tracebacks: Iterable[str]) -> str:
    """Return the tracebacks of several errors as one, like the members of a group."""
    return "".join(f"+---- {number} ----\n{text}" for number, text in enumerate(tracebacks, 1))


def _find_raised_in_holon(traceback: str) -> Iterator[str]:
    """Yield the unlisted classes of the errors whose innermost frame is Holon's.

    An error from another process has its first frames in a note, which is printed last.
    """
    if 'File "' not in traceback:
        return
    for one_error in _SEPARATOR.split(traceback):
        frames = parse_frames(one_error)
        if frames and is_holons_file(frames[-1].file):
            yield from set(_HEADLINE.findall(one_error)) - FREE_OF_VALUES - WITHHELD_CLASSES
