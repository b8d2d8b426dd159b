//! What a connection reports to its pipeline, and what the pipeline tells it to do.

/// What happened to the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// Bytes arrived from the client.
    Input,
    /// This many bytes of the input were decoded.
    Decoded(usize),
    /// A request has been collected whose reply takes about this much memory until it is written.
    Promised(usize),
    /// A write has been collected that returns data. The estimate of its size may be too low.
    DataWrite(usize),
    /// That write is a transaction, and no current replica has made the estimate.
    GuessedReply,
    /// No message may be written before the reply to the request that was just decoded.
    PrecedesMessages,
    /// The input holds no complete request.
    NeedsInput,
    /// The client will send nothing more.
    InputClosed,
    /// The collected requests are in flight.
    Started,
    /// The shards or the budget have no capacity for the collected requests.
    Backpressure,
    /// The shards have capacity again, or the pause is over.
    GateOpened,
    /// The answers of a run are too large to fetch at once.
    Postponed,
    /// A run or a task is done.
    Answered { requests: usize, bytes: usize },
    /// A write failed while this many bytes of input were still undecoded.
    WriteFailed { unread: usize },
    /// The socket did not accept all of the output.
    SocketFull,
    /// The socket is writable again.
    SocketWritable,
    /// The connection must close.
    End(CloseMode),
}

/// How a connection closes, from the most graceful to the most abrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CloseMode {
    /// The connection stays open.
    No,
    /// The in-flight requests are answered first: QUIT, a deleted user, or a node that stops.
    Drain,
    /// Like [`Self::Drain`], and the client gets time to read the last reply, although more of its bytes may have arrived.
    Linger,
    /// Immediately: CLIENT KILL, or a broken socket.
    Now,
}

/// The connection's next step. Except after [`Self::Wait`], it asks for another one immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Decode a request and offer it to [`super::Pipeline::admit`].
    Decode,
    /// Offer the request that was held back once more.
    Retry,
    /// Write the replies of the collected requests, which are all known.
    Answer,
    /// Start the collected requests, if the shards have capacity.
    Start,
    /// Write replies to the socket.
    Write,
    /// Wait for the next event.
    Wait,
    Close,
}
