//! Every bound of the product: its unit, its reason, its source.
//!
//! Every loop, queue, buffer and retry names its bound here. A full one sheds, counts, and says so. Relations between bounds
//! are asserted at compile time at the end.
//!
//! Lives here: numbers. Not here: what happens when one is reached (where it is used), what an operator sets (`node::options`).

old_paths!(limits);

/// Longest key of a memcached or HTTP client, in bytes. protocol.txt, *Keys*; the same for binary keys.
pub const KEY_BYTES_MAX: usize = 250;

/// Longest key of a Redis client, in bytes; the shortest has none. Redis takes 512 MB, and an ORM may use the text of a query.
pub const RESP_KEY_BYTES_MAX: usize = 64 << 10;

/// Longest key that an item has, in bytes: that of a Redis client, behind the place of its database and perhaps a hash tag.
pub const ITEM_KEY_BYTES_MAX: usize = RESP_KEY_BYTES_MAX + 7;

/// Longest name that is not *long*, in bytes. Fixed buffers and shared frames have room for these only, and releases without
/// `Feature::LongKeys` know no others.
pub(crate) const SHORT_NAME_BYTES_MAX: usize = 2048;

/// The same for a stored key.
pub(crate) const SHORT_KEY_BYTES_MAX: usize = SHORT_NAME_BYTES_MAX + 7;

/// Databases that Redis clients may choose from, at most. The place of each is a part of its keys, and has one bit for whether they lie
/// together; Redis itself starts with 16.
pub const DATABASES_MAX: u8 = 112;

/// Longest text of a key in a URI, in bytes: each byte of the key as `%` and two digits.
pub const PERCENT_KEY_BYTES_MAX: usize = 3 * KEY_BYTES_MAX;

/// Longest first line of an HTTP request, in bytes, without its end: 414 beyond it. RFC 9112 section 3 wants 8,000 at least.
pub const HTTP_LINE_BYTES_MAX: usize = 8 << 10;

/// Longest head of an HTTP request, in bytes with its end: 431 beyond it.
pub const HTTP_HEAD_BYTES_MAX: usize = 16 << 10;

/// Most header fields of an HTTP request: 431 beyond it.
pub const HTTP_FIELDS_MAX: usize = 64;

/// Longest part of the head of an HTTP read that travels with it, in bytes: from the first to the last of its conditions.
pub const HTTP_WORDS_BYTES_MAX: usize = 1 << 10;

/// Longest line in front of a chunk of an HTTP body, its extensions included, in bytes.
pub const HTTP_CHUNK_LINE_BYTES_MAX: usize = 16 + 256;

/// Seconds that an HTTP client has for the head of a request, from its first byte, and for a body beside `HTTP_BODY_BYTES_PER_S`: 408
/// behind them.
pub const HTTP_REQUEST_S_MAX: u32 = 10;

/// Slowest pace of an HTTP body, in bytes a second.
pub const HTTP_BODY_BYTES_PER_S: usize = 1 << 10;

/// Seconds after which an HTTP connection is closed that asks nothing, or takes nothing of its answers.
pub const HTTP_IDLE_S_MAX: u32 = 75;

/// Most bytes that are still read and dropped from a refused HTTP client, so that a reset does not discard the response. RFC 9112 section 9.6.
pub const HTTP_LINGER_BYTES_MAX: usize = 64 << 10;
/// The same in seconds.
pub const HTTP_LINGER_S_MAX: u32 = 2;

/// Longest command line without a newline, in bytes, for every command but `get` and `gets`. memcached 1.6 closes past this.
pub const LINE_BYTES_MAX: usize = 2048;

/// Longest line with many keys that is checked as a whole, in bytes: 4,000 keys of the longest kind. A longer `get` goes key by key.
pub const MULTI_GET_LINE_BYTES_MAX: usize = 1 << 20;

/// Most words of a meta command, its name and key included. memcached 1.6.45.
pub const META_WORDS_MAX: usize = 20;

/// Longest opaque token of a meta command, in bytes, its letter `O` included. memcached 1.6.
pub const META_OPAQUE_BYTES_MAX: usize = 32;

/// Longest header or line of a RESP request, in bytes. Redis: `PROTO_INLINE_MAX_SIZE`.
pub const RESP_LINE_BYTES_MAX: usize = 64 << 10;

/// Most arguments of a RESP request. Redis: 2^31; each costs its client a header, and us nothing where a command is taken key by key.
pub const RESP_ARGUMENTS_MAX: i64 = 1 << 20;

/// Longest RESP argument that is neither a key nor a value, in bytes.
pub const RESP_ARGUMENT_BYTES_MAX: usize = INLINE_VALUE_BYTES_MAX;

/// Longest RESP request that is waited for as a whole, in bytes: a command that is taken key by key, its key, and a long value do not count.
pub const RESP_REQUEST_BYTES_MAX: usize = 64 << 10;

/// Channels and patterns that one Redis client may listen to.
pub const CHANNELS_PER_CLIENT_MAX: usize = 65_536;

/// Bytes that a client may be told without reading them, in the channels that it listens to. One that reads less is closed.
/// The least bound: a subscriber's is a quarter of the node's memory, up to 32 MiB.
pub const LISTENER_BYTES_MAX: usize = 8 << 20;

/// Longest request of RESP whose words are taken as they came, in bytes, unless `--max_item_size` is more than half of it. As long as
/// a core has room for it: see `HELD_BYTES_MAX`.
pub const RESP_CALL_BYTES_MAX: usize = 256 << 20;

/// Longest request or reply of RESP where items are as long as this, in bytes.
pub(crate) fn call_bytes_max(item_bytes_max: u32) -> usize {
    RESP_CALL_BYTES_MAX.max(2 * item_bytes_max as usize)
}

/// Most bytes behind a long value: ` EX 60 NX GET` and more of the kind, framed.
pub const RESP_TAIL_BYTES_MAX: usize = 256;

/// Default largest item (key, value and header), in bytes: memcached's `-I 1m`.
pub const ITEM_BYTES_DEFAULT: usize = 1 << 20;

/// Largest value that `--max_item_size` may allow, in bytes: as in memcached.
pub const ITEM_BYTES_MAX: usize = 1 << 30;

/// Longest argument or string of a Redis client, in bytes: Redis' default of `proto-max-bulk-len`.
pub(crate) const REDIS_STRING_BYTES_MAX: usize = 512 << 20;

/// Largest item with Redis' defaults, in bytes: its longest string, such as a bitmap of 2^32 bits, under any key.
pub(crate) const REDIS_ITEM_BYTES_MAX: usize = item_total_bytes(ITEM_KEY_BYTES_MAX, REDIS_STRING_BYTES_MAX);

/// Largest value that a command may build in copies of keys that come without the node's limits, in bytes. Such copies lie outside
/// `--memory_size`.
pub(crate) const COPIED_ITEM_BYTES_MAX: usize = 128 << 20;

/// Largest item of an ordered database, in bytes. Each write is one entry of its group's log, and one frame.
pub(crate) const ORDERED_ITEM_BYTES_MAX: usize = 128 << 20;

/// Most cells of the table that `LCS` fills, of 4 B each: two strings of 4,000 bytes. Time grows with it: about 20 ms.
pub const LCS_CELLS_MAX: usize = 16 << 20;

/// Values longer than this arrive in segments leased by the connection that reads them, and leave from there; shorter
/// ones are copied once. Chosen below the smallest segment.
pub const INLINE_VALUE_BYTES_MAX: usize = 16 << 10;

/// Longest value that a get copies out of the engine, in bytes. From here on copying costs more than a value with memory of its own
/// (with 256 KiB, half of the CPU time of a get). From 32 KiB on, a value that nearly fills its pages is not copied either.
pub const COPIED_VALUE_BYTES_MAX: usize = 96 << 10;

/// Shortest string whose changes are logged and copied as patches, in bytes. A disk writes no less than this anyway.
pub(crate) const PATCHED_BYTES_MIN: usize = 4 << 10;

/// Longest value for which a shard evicts in one go what the arena lacks, in bytes: 20,000 items of 50 bytes, about a millisecond. For longer
/// ones it is done in slices, between requests.
pub const MADE_SPACE_BYTES_MAX: usize = 1 << 20;

/// Records are at most one part in this many of a segment, so that what is left at its end is 3 % on average. The rest of a longer value
/// lies in pages.
pub const RECORDS_PER_SEGMENT_MIN: usize = 16;

/// Blocks of the heap from this size on are mapped by themselves, in bytes: given back to the system when they are freed.
pub const HEAP_MAPPED_BYTES: usize = 64 << 10;

/// Smallest and largest segment, in bytes. At least 256 segments per shard are needed for a good hit ratio.
pub const SEGMENT_BYTES_MIN: usize = 64 << 10;
/// See [`SEGMENT_BYTES_MIN`].
pub const SEGMENT_BYTES_MAX: usize = 1 << 20;

/// Most data cores of a node.
pub const CORES_MAX: usize = 256;

/// Requests of one connection that are parsed and prefetched before the first is executed. 32 gains nothing on uniform keys,
/// and doubles the parsed requests on the stack.
pub const BATCH_COMMANDS_MAX: usize = 16;

/// Output of one connection in one turn after which its further requests wait, in bytes: a slow reader holds this and one
/// reply, or one burst of the pump. 64 KiB is 500 replies of 100-byte values.
pub const OUTPUT_TURN_BYTES_MAX: usize = 64 << 10;

/// A collection's packed form of at least this many bytes always grows into a structure: 4 KiB of elements, and its first entry.
pub(crate) const GROWN_PACKED_BYTES_MIN: usize = 4096 + 16;

/// A collection's packed form that is longer than this becomes a structure even when it is only read, in bytes.
pub(crate) const READ_PACKED_BYTES_MAX: usize = 8 << 10;
/// The longest packed form of a collection that spills to flash, in bytes. Each use builds its structure again, while the core waits.
pub(crate) const SPILLED_COLLECTION_BYTES_MAX: usize = 2 << 20;
/// Values on flash that one connection may ask for at once, whatever its last replies were, in bytes.
pub(crate) const COLD_REPLIES_BYTES_MAX: usize = 4 << 20;

/// Elements of a collection are answered from a snapshot, piece by piece, if they are longer than this together, in bytes.
pub(crate) const ANSWER_AT_ONCE_BYTES_MAX: usize = 256 << 10;
/// A longer answer is never copied whole, and another node gets it only as fast as its client reads, in bytes.
pub(crate) const ANSWER_COPIED_BYTES_MAX: usize = 1 << 20;
/// One piece of a long answer, in bytes: with the element that ends it, it mostly stays below `OUTPUT_TURN_BYTES_MAX`.
pub(crate) const ANSWER_PIECE_BYTES: usize = 56 << 10;
/// Long answers may hold half of a node's memory, and on a small node this much, in bytes.
pub(crate) const ANSWERS_HELD_BYTES_MIN: usize = 64 << 20;

/// Replies of one connection that may wait for their turn at once, because one before them comes from another core. At worst, all
/// are of `INLINE_VALUE_BYTES_MAX`; their recent length bounds them to `OUTPUT_TURN_BYTES_MAX` otherwise.
pub const REPLIES_WAITING_MAX: usize = 256;

/// Replies of one connection that may wait for their turn at once, however long they are.
pub const REPLIES_WAITING_MIN: usize = 4;

/// Bytes of replies that a connection holds back so that they go out together with the ones that they were asked with.
pub const REPLIES_GROUPED_BYTES_MAX: usize = 16 << 10;

/// Capacity of a connection's buffer for cut requests that is kept when it is empty, in bytes.
pub const INPUT_KEPT_BYTES_MAX: usize = 1 << 10;

/// Unparsed input of a blocked connection above which its socket is no longer read, in bytes.
pub const INPUT_PAUSE_BYTES: usize = 16 << 10;

/// Unparsed input up to which a connection goes on though its core holds `HELD_BYTES_MAX`: one request with a value that is copied.
pub const INPUT_SHORT_BYTES: usize = INLINE_VALUE_BYTES_MAX + SHORT_NAME_BYTES_MAX + LINE_BYTES_MAX;

/// Bytes that one core may hold for its connections (long unparsed requests, output that readers do not take). Beyond it, a long
/// request is refused and its connection closed.
pub const HELD_BYTES_MAX: usize = 8 << 20;

/// Bytes held by one core from which on a connection gets only `OUTPUT_TIGHT_BYTES_MAX` of output ahead.
pub const HELD_BYTES_SOFT: usize = 2 << 20;

/// See [`HELD_BYTES_SOFT`], in bytes.
pub const OUTPUT_TIGHT_BYTES_MAX: usize = 4 << 10;

/// Memory of the unanswered commands of an embedding program on one core, in bytes: a million short ones fit.
pub(crate) const LANE_BYTES_MAX: usize = 512 << 20;

/// Commands of an embedding program that one core works on at once; the others wait in their queue.
pub(crate) const LANE_SEATS_MAX: usize = 1024;

/// The same for one key, so that a slow key leaves seats to the others.
pub(crate) const LANE_SEATS_PER_KEY_MAX: usize = 64;

/// Queues from the other cores to one core, in bytes; divided among them.
pub const MESH_BYTES_PER_CORE: usize = 1 << 20;

/// Capacity of one queue between two cores, in bytes. The least is what 256 cores have room for.
pub const QUEUE_BYTES_MIN: usize = 2 << 10;
/// See [`QUEUE_BYTES_MIN`].
pub const QUEUE_BYTES_MAX: usize = 256 << 10;
/// Requests of other cores that one core sets aside because they must wait, in bytes. Further ones hold up their queue.
pub(crate) const PARKED_BYTES_MAX: usize = 128 << 10;

/// How long a client above `--conn_limit` has to show its protocol before it gets its error, in milliseconds.
pub(crate) const REFUSAL_WAIT_MS: u64 = 100;
/// Such clients that may wait, each with one of the node's spare descriptors. Further ones are judged by the bytes that have arrived.
pub(crate) const REFUSALS_WAITING_MAX: usize = 16;

/// Most connections that one `stats conns` lists: about 1 MiB of text.
pub const CONNECTIONS_LISTED_MAX: usize = 10_000;

/// Prefixes that one core counts for `stats detail`, and their bytes: about 1 MiB with their counters.
pub const PREFIXES_PER_CORE_MAX: usize = 8192;
/// See [`PREFIXES_PER_CORE_MAX`], in bytes.
pub const PREFIX_BYTES_PER_CORE_MAX: usize = 128 << 10;

/// Prefixes that `stats detail dump` shows, as many as on memcached 1.6, and their bytes. What is beyond is counted together.
pub const PREFIXES_MAX: usize = 65_536;
/// See [`PREFIXES_MAX`], in bytes.
pub const PREFIX_BYTES_MAX: usize = 1 << 20;

/// Connections that may `watch` at once. memcached 1.6.
pub const WATCHERS_MAX: usize = 20;

/// Events that one core keeps for those who watch, in bytes, until the control plane takes them; what is beyond is dropped, and told
/// as skipped. A few thousand.
pub const WATCH_BYTES_PER_CORE_MAX: usize = 256 << 10;

/// Lines that wait for one watcher, in bytes, and again as many under way to it; lines beyond are skipped, and their number is told.
/// memcached's `watcher_logbuf_size`.
pub const WATCHER_BYTES_MAX: usize = 256 << 10;

/// Keys that one core counts among those that are asked for most: 17 KiB.
pub const TOP_KEYS_PER_CORE: usize = 64;
/// One command in this many is sampled for them, and more where less is asked for: each costs some thousand instructions.
pub const TOP_KEYS_SAMPLE: u32 = 1024;
/// One in this many at most, and not before so many nanoseconds after the last one.
pub const TOP_KEYS_SAMPLE_MIN: u32 = 16;
/// See [`TOP_KEYS_SAMPLE_MIN`].
pub const TOP_KEYS_PAUSE_NS: u64 = 10_000_000;
/// Commands of a turn that may pass before the sample, one less: they cost a few instructions more than others.
pub const TOP_KEYS_SKIP: u64 = 8;

/// Requests that took long that one core remembers: 6 KiB.
pub const SLOW_REQUESTS_PER_CORE: usize = 128;

/// Questions of other nodes about this one that may wait.
pub const FACTS_QUESTIONS_MAX: usize = 64;
/// Longest answer to such a question, in bytes: what is known of 64 nodes takes a tenth of it.
pub const REPORT_BYTES_MAX: usize = 256 << 10;

/// Connections of the admin listener at once. One more takes the place of who waits longest with its request, or is told that there is none.
pub const ADMIN_CONNECTIONS_MAX: usize = 32;

/// Of them, those that watch events.
pub const ADMIN_WATCHERS_MAX: usize = 16;

/// Connections beyond `ADMIN_CONNECTIONS_MAX` that have a moment to read why they end; of more, the socket is closed without a word.
pub const ADMIN_LEAVING_MAX: usize = 256;

/// Most bytes that such a client may still send meanwhile: a body that was refused for its length.
pub const ADMIN_DROPPED_BYTES_MAX: u64 = 16 << 20;

/// Longest body of a request to the admin listener, in bytes.
pub const ADMIN_BODY_BYTES_MAX: usize = 16 << 10;

/// Longest head of a request to the admin listener, in bytes, and most fields of it.
pub const ADMIN_HEAD_BYTES_MAX: usize = 16 << 10;
/// See [`ADMIN_HEAD_BYTES_MAX`].
pub const ADMIN_FIELDS_MAX: usize = 64;

/// How long a connection of the admin listener may take for the head of a request, from the end of the one before, and for its body, in seconds.
pub const ADMIN_REQUEST_S_MAX: u64 = 10;

/// How long a core may be silent before the node is not healthy, in milliseconds: one that is parked writes its board every second.
pub const CORE_SILENCE_MS_MAX: u64 = 5000;

/// How often a core that has something to do writes its figures to its board, in milliseconds: 1 us each time. One that has nothing to do
/// writes them before it parks, and once a second.
pub const BOARD_PERIOD_MS: u64 = 250;

/// Other nodes of which a board tells; 120 bytes each. Of more, the first ones are told.
pub const BOARD_PEERS_MAX: usize = 64;

/// Times that a board is read again because it is being written, which takes a microsecond.
pub const BOARD_READS_MAX: u32 = 1000;

/// Capacity of a connection's out-of-order bytes that is kept when it is idle, in bytes.
pub const STASH_KEPT_BYTES_MAX: usize = 16 << 10;

/// The memory that a process may use beside `--memory_size`, in bytes, with any number of cores, clients and nodes. A core's part adds up as
///
/// | of one core | KiB | |
/// |---|---|---|
/// | receive buffers | 2048 | [`RECEIVE_BUFFERS_BYTES`] |
/// | queues from the other cores | 1024 | [`MESH_BYTES_PER_CORE`] |
/// | output of a turn, what is copied for it, and bytes for other nodes | 384 | [`OUTPUT_BYTES_PER_CORE`] |
/// | entries and completions of its io_urings, and glommio's | 320 | measured |
/// | input, output and requests that it holds for others, before it counts as items | 256 | [`HELD_BYTES_FREE`] |
///
/// and the rest, 64 KiB, is for its stack. All that it holds for clients and nodes beyond [`HELD_BYTES_FREE`] is charged to the memory of
/// items, which make room for it. What is kept for nodes that are away has a part of `--memory_size` (`node::start::budget`). The code of the
/// program, the tables of its connections, its control plane and what the arena has free at the wrong place are [`PROCESS_BYTES`].
pub const fn beside_memory_bytes(cores: usize) -> usize {
    PROCESS_BYTES + cores * CORE_BYTES
}

/// See [`beside_memory_bytes`].
pub const PROCESS_BYTES: usize = 16 << 20;
/// See [`beside_memory_bytes`].
pub const CORE_BYTES: usize = 4 << 20;
/// Ordered databases may take so many times `--ordered_memory`, with their Raft logs and snapshots (docs/ordered.md, *Memory*).
pub(crate) const ORDERED_PEAK_FACTOR: usize = 6;
/// They take so many bytes beside that.
pub(crate) const ORDERED_BESIDE_BYTES: usize = 30 << 20;

/// Most receive buffers of one core. All are free again at the end of every turn; a turn with more events than this re-arms the receives that
/// found none.
pub const RECEIVE_BUFFERS_COUNT: u16 = 256;
/// Bytes of one receive buffer: a hundred pipelined gets, or a set of a value that is copied.
pub const RECEIVE_BUFFER_BYTES: usize = 8 << 10;
/// All of one core, in bytes.
pub const RECEIVE_BUFFERS_BYTES: usize = RECEIVE_BUFFERS_COUNT as usize * RECEIVE_BUFFER_BYTES;

/// Usual output of one turn of a core, in bytes, and a piece of it that is put together elsewhere.
pub const OUTPUT_BYTES_PER_CORE: usize = 4 * OUTPUT_TURN_BYTES_MAX + 2 * OUTPUT_TURN_BYTES_MAX;

/// The memory that a core may hold for its connections and other nodes without a charge to the memory of items, in bytes.
pub const HELD_BYTES_FREE: usize = 256 << 10;
/// Most random elements that a core gives at once, with repetition; more are sent in slices.
pub const SAMPLE_COUNT_MAX: usize = 1 << 20;
/// Keys that clients have read are remembered up to one part in this many of the memory of a core's items.
pub const READERS_PART: usize = 8;
/// Readers that are remembered, for each key that is.
pub const READERS_PER_KEY: usize = 8;
/// Memory beyond `HELD_BYTES_FREE` is charged in steps of this many bytes.
pub const HELD_BYTES_STEP: usize = 64 << 10;

/// Memory that a node sets aside from `--memory_size` for each core's receive buffers and held requests, in bytes, at most: with few
/// cores, a node keeps to `--memory_size` better than it must.
pub const RESERVE_BYTES_PER_CORE: usize = 2 << 20;
/// At most one part in this many of `--memory_size` is set aside.
pub const RESERVE_PART: usize = 32;

/// Least memory of a node, in MiB; a node with more cores needs one for each.
pub const MEMORY_MB_MIN: u64 = 8;

/// Least memory for the items and the index of one core, in bytes: a segment to write to, one to evict, and pages of the index.
pub const ARENA_BYTES_PER_CORE_MIN: usize = 128 << 10;

/// How long a store may wait for memory that other cores or readers hold, in milliseconds, before it fails.
pub const STARVED_MS_MAX: u64 = 5000;

/// Milliseconds that a core that was told to end accepts handshakes that had begun, and awaits requests behind the last arrival: what
/// clients had sent by then may not have been received.
pub const DRAIN_LISTEN_MS: u64 = 20;

/// Requests in a row to one other core after which a connection moves there. High enough that a random stream over two cores
/// moves once in 2^64 requests.
pub const STEERING_STREAK_MIN: u32 = 64;

/// Longest part of a frame between nodes before its value, in bytes: a key, words to repeat, and numbers.
pub const PEER_META_BYTES_MAX: usize = 68 << 10;

/// Longest message of a handshake between nodes, in bytes.
pub const PEER_HANDSHAKE_BYTES_MAX: usize = 2 << 10;

/// Difference of two nodes' clocks above which they refuse each other, in milliseconds.
pub const PEER_CLOCK_SKEW_MS_MAX: u64 = 60_000;

/// Commands that one link between nodes may have under way, of the whole window of its requests. At 100-byte values, 0.3 MiB.
pub const PEER_WINDOW: u32 = 2048;

/// Bytes of the requests of one core to other nodes that are under way, beyond which commands wait, its own and forwarded ones.
pub const PEER_OUTSTANDING_BYTES_MAX: usize = 16 << 20;

/// Requests of one core that other nodes have a part in. The core's own clients wait much sooner.
pub const PEER_OPERATIONS_MAX: usize = 16 << 10;

/// Bytes of the commands of one core that other nodes have a part in. The core's own clients wait from half of it.
pub const PEER_OPERATIONS_BYTES_MAX: usize = 8 << 20;

/// Changes of up to so many bytes are logged and replicated as a delta, however short their collection is.
pub const CHANGES_BYTES_MAX: usize = 256 << 10;

/// The longest delta of a collection of `packed_bytes`, apart from a single long element. Beyond it the whole collection is copied, in
/// parts. A delta is held in memory several times, so above a usual request it may be only a sixteenth of the collection: a whole
/// copy then costs at most 16 times the change.
pub(crate) fn changes_bytes_max(packed_bytes: usize) -> usize {
    packed_bytes.clamp(CHANGES_BYTES_MAX, HELD_BYTES_MAX).max(packed_bytes / 16)
}

/// Answers that wait to be sent over one link of another node, in bytes, beyond which its next requests wait.
pub const PEER_OUTPUT_BYTES_MAX: usize = 512 << 10;

/// How long a node may take for each step of accepting a link, in milliseconds.
pub const PEER_CONNECT_MS_MAX: u64 = 500;

/// Silence of a node that owes an answer after which it counts as away, in milliseconds.
pub const PEER_SILENCE_MS_MAX: u64 = 500;

/// How long another node may be silent in the middle of a handshake or a frame before its connection is closed, in seconds.
pub const PEER_STALL_S_MAX: u32 = 5;

/// Connections beyond `--conn_limit` that may show with their first byte that another node has made them. Who does not is refused then.
pub const PEER_UNPROVEN_MAX: u32 = 256;

/// How often a node is asked whether it is there while something is expected of it, in milliseconds.
pub const PEER_PING_MS: u64 = 100;

/// How long a node that said that it holds nothing for another one will not stand in for it, in milliseconds. Below the silence that makes a
/// node count as away, so that waiting for it costs a client nothing more in most cases.
pub const PEER_LEASE_MS: u64 = 300;

/// How long a command may be sent to another node after its clock was heard, in milliseconds; it is asked for first otherwise. The rest of
/// `PEER_LEASE_MS` is for the way there and for what it waits for there.
pub const PEER_FRESH_MS: u64 = 150;

/// Pause before a node that was away is tried again, in milliseconds: doubled each time.
pub const PEER_BACKOFF_MS_MIN: u64 = 50;
/// See [`PEER_BACKOFF_MS_MIN`].
pub const PEER_BACKOFF_MS_MAX: u64 = 1000;

/// After a failed reconnect to a peer that is alive elsewhere, signs of life of it are ignored for this long, in milliseconds; each time for
/// twice as long. What was under way when it went away may be such a sign, so it is short at first.
pub const PEER_CONTACT_IGNORED_MS_MIN: u64 = 200;
/// The longest time for which they are ignored: requests wait for each try.
pub const PEER_CONTACT_IGNORED_MS_MAX: u64 = 5000;

/// How long a core waits at most, after a change of its view, for the word of the others that none of them coordinates under the one before,
/// in milliseconds. A round trip in calm; the rest is for nodes that hear of it late.
pub const VIEW_HOLD_MS_MAX: u64 = 2000;

/// Milliseconds in which a node that has left the ring is still heard: commands that were sent to it are executed for `PEER_LEASE_MS` at
/// most, and the node that it passes them on to may wait as long for a lease to end. It goes on for longer than this.
pub const LINK_DRAIN_MS_MAX: u64 = 1000;

/// How long a node keeps what a change of the ring has taken from it, in milliseconds: others may hear of the change late, and a new owner may
/// be lost before it is of use.
pub const UNOWNED_KEPT_MS: u64 = 60_000;

/// How long a node may be away that brings others what a change of the ring gives to them, in milliseconds, before the next one does that in its
/// place: all that is here is looked at again for it.
pub const SOURCE_AWAY_MS_MAX: u64 = 2000;

/// How often all items are compared with those of the other owners, in milliseconds. 10 M items take 0.8 s of a core each time.
pub const REPAIR_MS: u64 = 3_600_000;

/// How long a node that leaves goes on trying to bring others what they do not take, in milliseconds, once they have all that it owns.
/// With one copy, it waits as long for a next owner that is away.
pub const LEAVE_DRAIN_MS_MAX: u64 = 10_000;

/// Longest life of a request that other nodes have a part in, in milliseconds.
pub const PEER_OPERATION_MS_MAX: u64 = 5000;

/// How long after its last request a core keeps its leases, in milliseconds. An idle ring says nothing.
pub const PEER_ACTIVE_MS: u64 = 1000;

/// Times that a write starts again because another node had something newer.
pub const PEER_CONFLICTS_MAX: u8 = 4;

/// The memory of a key that another node has announced as missing here, in bytes. All of them take a quarter of this core's part of
/// `--handoff_memory` at most; with more, all items that the other node may have a newer version of count as stale.
pub const PEER_MISSING_BYTES: usize = 32;

/// How long a copy may be uncommitted before hints are kept for the other owners of its write, in milliseconds: several
/// times `PEER_PING_MS`.
pub const PEER_UNCOMMITTED_MS_MAX: u64 = 1000;

/// The memory of an uncommitted replica beside its key, in bytes. All of them take a quarter of this core's part of
/// `--handoff_memory` at most, or 64 KiB where that is more; of more, the oldest become hints.
pub const PEER_UNCOMMITTED_BYTES: usize = 24;

/// Hints and items of a transfer that may be under way to one node: enough for a round trip, little enough not to be felt.
pub const REPLAY_WINDOW_MAX: u32 = 128;
/// See [`REPLAY_WINDOW_MAX`].
pub const REPLAY_WINDOW_MIN: u32 = 4;

/// An owner that may not evict exceeds its memory by at most one part in this many, for replicas that it has missed. That is less than
/// the overdraft of transactions, whose rest keeps pops and deletes working.
pub(crate) const REPLAY_OVERDRAFT_PART: usize = 10;
/// A node that may not evict receives a long response unless it exceeds its memory by one part in this many already.
pub(crate) const RESPONSE_OVERDRAFT_PART: usize = 4;
/// A cache exceeds its memory by at most one part in this many for the large values of other nodes.
pub(crate) const LINK_OVERDRAFT_PART: usize = 16;

/// Time that a replayed item may take to be taken before the window is halved, in milliseconds.
pub const REPLAY_SLOW_MS: u64 = 20;

/// Seconds that a tombstone stays beyond the window of hints: replay, skew of clocks, and some.
pub const TOMBSTONE_SLACK_S: u32 = 600;

/// Most nodes that a member table tells of, those that are gone included: short memories have brought removed nodes back elsewhere. 600 KiB.
pub const MEMBER_RECORDS_MAX: usize = 4096;

/// Largest table in one frame, in bytes.
pub const MEMBER_TABLE_BYTES_MAX: usize = 2 << 20;

/// Id, zone and address of one node together, in bytes: its record fits into a datagram of gossip beside other ones.
pub const MEMBER_TEXT_BYTES_MAX: usize = 320;

/// Largest datagram of gossip, in bytes: with IP and UDP below the least size that IPv6 carries whole.
pub const GOSSIP_PACKET_BYTES_MAX: usize = 1200;

/// Largest record in a datagram of gossip, in bytes: names, their three lengths, and numbers.
pub const GOSSIP_RECORD_BYTES_MAX: usize = 400;

/// Alignment of addresses, offsets and lengths in direct I/O, in bytes: the physical block of common disks.
pub const DISK_BLOCK_BYTES: usize = 4096;
/// Longest frame of a log or a snapshot, in bytes. Part of the format.
pub const DISK_FRAME_BYTES_MAX: usize = 256 << 10;
/// Full frames that may wait for the disk before writes wait. With the open frame, those being written and cleaning's read, a log takes
/// 3.5 MiB beside [`CORE_BYTES`].
pub const DISK_QUEUED_FRAMES_MAX: usize = 4;
/// One read of recovery or cleaning, in bytes.
pub const DISK_READ_BYTES: usize = 1 << 20;
/// Pause before a failed write to the disk is tried again, in milliseconds.
pub const DISK_RETRY_MS: u64 = 1000;

/// Least bound of one core's log, in bytes.
pub const LOG_BYTES_MIN: u64 = 8 << 20;
/// Largest file of a log, in bytes.
pub const LOG_FILE_BYTES_MAX: u64 = 64 << 20;
/// Size up to which one core's log grows for the sake of a rewrite from memory, in bytes: a start reads all of it.
pub const LOG_REWRITTEN_BYTES_MAX: u64 = 256 << 20;
/// Longest wait of a record for its write with `everysec`, in milliseconds: the loss at `kill -9`.
pub const LOG_WRITE_MS: u64 = 10;
/// Longest wait of a record for its sync with `everysec`, in milliseconds: the loss at a power failure.
pub const LOG_SYNC_MS: u64 = 1000;
/// Age of the oldest unsynced record from which writes wait for the disk, in milliseconds.
pub const LOG_BEHIND_MS_MAX: u64 = 2000;
/// Distance between the last version on disk and the first after a restart, in milliseconds. It matters only while versions are ahead of the
/// wall clock. The gaps of a rolling restart add up, so one of seconds would soon exceed the skew that nodes allow each other.
pub const RESTART_VERSION_GAP_MS: u64 = 100;

/// Changes of one turn from which further writes wait for the next one, in bytes.
pub const JOURNAL_TURN_BYTES_MAX: usize = 8 << 20;
/// Keys evicted while loading that are remembered, in bytes; beyond, the whole log is cleaned.
pub const LOAD_EVICTIONS_BYTES_MAX: usize = 16 << 20;
/// Repeated records of a log that one start remembers, for cleaning to drop.
pub const LOAD_DUPLICATES_MAX: usize = 1 << 19;
/// Largest file `state` of a data folder, in bytes.
pub const STATE_BYTES_MAX: u64 = 64 << 10;

const _: () = assert!(DISK_FRAME_BYTES_MAX + DISK_BLOCK_BYTES <= DISK_READ_BYTES);
const _: () = assert!(MEMBER_TEXT_BYTES_MAX + 64 <= GOSSIP_RECORD_BYTES_MAX);
const _: () = assert!(PEER_FRESH_MS < PEER_LEASE_MS && PEER_LEASE_MS < PEER_SILENCE_MS_MAX);
const _: () = assert!(PEER_PING_MS < PEER_FRESH_MS);
const _: () = assert!(2 * PEER_LEASE_MS < LINK_DRAIN_MS_MAX);
const _: () = assert!(INLINE_VALUE_BYTES_MAX < COPIED_VALUE_BYTES_MAX);
const _: () = assert!(KEY_BYTES_MAX < LINE_BYTES_MAX);
const _: () = assert!(
    RECEIVE_BUFFERS_BYTES + MESH_BYTES_PER_CORE + OUTPUT_BYTES_PER_CORE + (320 << 10) + HELD_BYTES_FREE + (64 << 10)
        <= CORE_BYTES
);
const _: () = assert!(HELD_BYTES_FREE < HELD_BYTES_SOFT && HELD_BYTES_SOFT < HELD_BYTES_MAX);
const _: () = assert!(PERCENT_KEY_BYTES_MAX + HTTP_WORDS_BYTES_MAX + 256 <= PEER_META_BYTES_MAX);
const _: () = assert!(HTTP_LINE_BYTES_MAX < HTTP_HEAD_BYTES_MAX);
const _: () = assert!(ITEM_BYTES_DEFAULT <= ITEM_BYTES_MAX);

/// The size of an item for `--max_item_size`, in bytes: key, value and memcached's header of 48 bytes, CAS, and ends, so that
/// the largest value that fits is about the same as on memcached with the same `-I`.
pub const fn item_total_bytes(key_bytes: usize, value_bytes: usize) -> usize {
    key_bytes + value_bytes + 48 + 8 + 3
}
