//! The limits that users meet or crates share, with the inequalities that make them safe. A number that only tunes one module is
//! declared there.
//!
//! Limits are in bytes unless the name says otherwise. A limit that users can change is a default here, and a field of
//! the Settings in `config`. A limit beyond which the code takes a second path is a [`Threshold`], which tests lower.
//! Numbers that follow the size of the machine are in [`crate::Parallelism`].

pub mod disk;
pub mod followers;
mod inequalities;
pub mod memory;
pub mod requests;
pub mod steps;
pub mod thresholds;
pub mod transactions;

pub use thresholds::Threshold;

/// One mebibyte.
pub const MIB: usize = 1 << 20;

/// The longest name of a deployment, a replica set or a snapshot.
pub const NAME_MAX_BYTES: usize = 64;

/// The largest user document that a MongoDB server accepts.
pub const DOCUMENT_MAX_BYTES: usize = 16 * MIB;
/// The largest BSON accepted anywhere. It exceeds that of a user document, because an oplog entry wraps one, and
/// because replaying old diffs on newer documents may enlarge these for a moment (`docs/internals/oplog.md`, "Entries").
pub const BSON_MAX_BYTES: usize = 48 * MIB;
/// The deepest nesting of BSON. The server stores up to 200 levels; an oplog entry wraps a document in a few more.
pub const BSON_MAX_DEPTH: usize = 256;

/// The largest filter, projection or sort, as text or as BSON. It holds a list of 100 000 ObjectIds as text.
pub const FILTER_MAX_BYTES: usize = 4 * MIB;
/// The deepest nesting of a filter, projection or sort, and the most parts of a path. MongoDB documents the same limit
/// for documents. It bounds the recursion.
pub const FILTER_MAX_DEPTH: usize = 100;
/// The most conditions of a filter; a list of `$in` counts once. Each may be evaluated for every document.
pub const FILTER_MAX_CONDITIONS: usize = 10_000;
/// The most regular expressions of a filter. Each has its own machine code and stack.
pub const FILTER_MAX_PATTERNS: usize = 100;
/// The most numbers in a path. A number can be a position or a name, so each may double the work.
pub const FIELD_PATH_MAX_POSITIONS: usize = 8;
/// The longest regular expression, as in MongoDB 6.0.
pub const PATTERN_MAX_BYTES: usize = 32_764;
/// The most backtracking steps of a regular expression in one attempt to match. It is the default of PCRE.
pub const PATTERN_MAX_STEPS: usize = 10_000_000;
/// The most fields of a sort, as in MongoDB.
pub const SORT_MAX_FIELDS: usize = 32;
/// The most array elements that are visited for the sort key of a document. The largest document has fewer, but
/// positions in nested arrays make a sort visit elements repeatedly.
pub const SORT_KEY_MAX_STEPS: usize = DOCUMENT_MAX_BYTES / 3;
/// Bytes of all values that expressions handle for one document: 16 of the largest. It bounds their time and memory.
pub const EXPRESSION_MAX_BYTES: usize = 16 * DOCUMENT_MAX_BYTES;
/// The most stages of a pipeline, with those of its views and of the pipelines around it. Each takes space on the stack.
pub const PIPELINE_MAX_STAGES: usize = 200;

/// Connections of one `headwater open`: two full pools of a driver, and their monitors.
pub const OPEN_CONNECTIONS_MAX: usize = 256;
/// Cursors of one `headwater open`. An idle one holds about a mebibyte, so together they leave most of the memory free.
pub const OPEN_CURSORS_MAX: usize = 256;
/// How long `headwater open` keeps a cursor that is not read, as MongoDB does.
pub const OPEN_CURSOR_IDLE_SECONDS: u64 = 600;
/// The memory of `headwater open` for messages and documents: ten of the largest sorts.
pub const OPEN_MEMORY_MAX_BYTES: usize = 10 * PAST_MEMORY_MAX_BYTES;
/// The largest message of a client, as in MongoDB.
pub const OPEN_MESSAGE_MAX_BYTES: usize = 48_000_000;
/// The largest message before a login. A handshake has about a kilobyte.
pub const OPEN_HANDSHAKE_MAX_BYTES: usize = 16 * 1024;

/// The fewest documents for a scan without resume tokens. The tokens of fewer cost a server less than 40 ms.
pub const QUICK_SCAN_MIN_DOCUMENTS: Threshold = Threshold::new("QUICK_SCAN_MIN_DOCUMENTS", 100_000, 20);
/// The most small collections in a slice: about a second of work is lost if the scan is interrupted.
pub const COLLECTIONS_PER_SLICE: Threshold = Threshold::new("COLLECTIONS_PER_SLICE", 2048, 2);
/// A sync slice is closed once it has this much BSON…
pub const SYNC_SLICE_TARGET_BYTES: usize = 10 * MIB;
/// …and never has more than this, unless a single document is larger.
pub const SYNC_SLICE_MAX_BYTES: usize = 15 * MIB;
/// A slice of leaves is closed at [`SYNC_SLICE_TARGET_BYTES`] compressed, or at so many times as much BSON, which is read again if
/// the scan is interrupted.
pub const SYNC_LEAVES_MAX_RATIO: usize = 4;
/// The most that the leaves of one slice may decompress to, one after the other: a full slice and a document of the greatest
/// size, with keys of twice their length.
pub const SYNC_LEAVES_MAX_RAW_BYTES: usize =
    3 * (SYNC_LEAVES_MAX_RATIO * SYNC_SLICE_TARGET_BYTES + DOCUMENT_MAX_BYTES + MIB);
/// The most bytes in which a slice lists its leaves: 80 000 leaves, several times as many as so much data can give.
pub const SYNC_LEAF_LIST_MAX_BYTES: usize = MIB;
/// An oplog slice is closed at this much BSON…
pub const OPLOG_SLICE_TARGET_BYTES: usize = 4 * MIB;
/// …or at this age, in milliseconds.
pub const OPLOG_SLICE_MAX_AGE_MS: u64 = 200;
/// The same for a store that bills every request: at Amazon, two writes a second from a busy source cost 26 $ a month,
/// and five cost 65 $.
pub const OPLOG_SLICE_MAX_AGE_BILLED_MS: u64 = 500;
/// The most of `store.oplogInterval` that applies while the service waits for entries, and on agents before release 0.5.0.
pub const OPLOG_SLICE_MAX_AGE_CHOSEN_MS: u64 = 3000;
/// Small objects of an oplog that are read at once. A bucket then gives the 1280 slices that wait for a merge within a second.
pub const OPLOG_READS_AT_ONCE: usize = 64;
/// The longest that a daemon holds back an empty answer to a request for orders. An agent gives a daemon three seconds, of which
/// the leader may take half.
pub const ORDERS_MAX_WAIT_MS: u64 = 1000;

/// The largest frame that the service accepts in a request: header and compressed payload.
pub const FRAME_MAX_BYTES: usize = 64 * MIB;

/// Connections that a daemon accepts: a quarter of [`OPEN_FILES_WANTED`].
pub const CONNECTIONS_MAX: usize = 1024;
/// The most BSON that one frame may decompress to; protects against compression bombs.
pub const FRAME_MAX_RAW_BYTES: usize = 56 * MIB;
/// The most bytes of a frame's header.
pub const FRAME_HEADER_MAX_BYTES: usize = MIB;

/// The usual size of a leaf block.
pub const LEAF_TARGET_BYTES: usize = 64 << 10;
/// A leaf never ends before this size, except the last one.
pub const LEAF_MIN_BYTES: usize = LEAF_TARGET_BYTES / 4;
/// A leaf always ends at this size, unless one record is larger.
pub const LEAF_MAX_BYTES: usize = LEAF_TARGET_BYTES * 4;
/// The usual number of children of an interior node…
pub const NODE_TARGET_CHILDREN: usize = 256;
/// …its minimum…
pub const NODE_MIN_CHILDREN: usize = NODE_TARGET_CHILDREN / 4;
/// …and its maximum.
pub const NODE_MAX_CHILDREN: usize = NODE_TARGET_CHILDREN * 4;
/// The most raw bytes of one block: the largest record and some space for the others.
pub const BLOCK_MAX_BYTES: usize = BSON_MAX_BYTES + MIB;
/// The most levels of a tree: even with only 2 children per node, enough for any data set.
pub const TREE_MAX_LEVELS: usize = 48;
/// A pack is closed at this size.
pub const PACK_TARGET_BYTES: usize = 16 * MIB;

/// Changes in memory before they are flushed into a layer.
pub const MEMTABLE_BUDGET_BYTES: usize = 96 * MIB;
/// One megabit per second, the slowest line that a database is backed up over: a pack of 16 MiB then takes two minutes.
pub const STORE_SLOWEST_BYTES_PER_SECOND: u64 = 128 << 10;
/// Blocks in memory in a block cache.
pub const BLOCK_CACHE_BYTES: usize = 64 * MIB;
/// Layers of similar size that are merged into one. More would write less, and make every read slower.
pub const TIER_LAYERS: usize = 4;
/// The pending updates of one document from which a merge writes the document instead. Its lookup reads a leaf of each layer, so
/// it pays only for more than a leaf.
pub const BUSY_DOCUMENT_BYTES: Threshold = Threshold::new("BUSY_DOCUMENT_BYTES", LEAF_MAX_BYTES, 256);
/// The most layers of a collection before it must be compacted. Tiers need 29 for a year of one flush a minute.
pub const STACK_MAX_LAYERS: Threshold = Threshold::new("STACK_MAX_LAYERS", 32, TIER_LAYERS + 1);
/// More overlapping runs than this are taken to interleave. The ends of parts and interrupted scans give two or three.
pub const OVERLAPPING_RUNS_MAX: Threshold = Threshold::new("OVERLAPPING_RUNS_MAX", 8, 1);
/// The most slices or layers that are merged at once; for each, one block or one slice is in memory.
pub const MERGE_FAN_IN: Threshold = Threshold::new("MERGE_FAN_IN", 64, 2);
/// Pending changes of one document are one record. At this size the memtable is frozen, so that a record fits into a
/// block.
pub const PENDING_CHANGES_MAX_BYTES: Threshold = Threshold::new("PENDING_CHANGES_MAX_BYTES", 8 * MIB, 2 << 10);
/// Slices of an initial sync that are sorted in memory as one run.
pub const BUILD_RUN_SLICES: u32 = 4;
/// The most bytes of documents that the validation of an initial sync reads back.
pub const VALIDATE_READ_BYTES: Threshold = Threshold::new("VALIDATE_READ_BYTES", 128 * MIB, 4 << 10);
/// A batch of a scan is closed at this size.
pub const SCAN_BATCH_BYTES: usize = MIB;
/// The leaves that a scan or a compaction requests ahead, in all layers together. At 40 ms for a request to a bucket, that
/// gives 500 MB/s for each collection, which is more than a core decodes. A restore reads further while it has to wait.
pub const READ_AHEAD_BYTES: u64 = 24 * MIB as u64;
/// The read-ahead is requested in so many batches, so that most of it is on its way while one is consumed.
pub const READ_AHEAD_BATCHES: usize = 8;
/// Requests for one batch of blocks that run at once, if they are not adjacent in a pack.
pub const READ_AHEAD_REQUESTS_AT_ONCE: usize = 8;
/// The same for scattered documents in a bucket. At 30 ms for a request, all batches together make up to 4000 a second.
pub const SCATTERED_REQUESTS_AT_ONCE: usize = 16;
/// The changed leaves that a compaction lists in order to request them ahead: 20 MB of memory for 32 GB of leaves.
pub const READ_AHEAD_LISTED_MAX: Threshold = Threshold::new("READ_AHEAD_LISTED_MAX", 500_000, 1);
/// Scattered keys whose blocks are requested together. Their leaves take 32 round trips, so the few that find them matter little.
pub const PREFETCH_KEYS_MAX: Threshold = Threshold::new("PREFETCH_KEYS_MAX", 4096, PREFETCH_KEYS_MIN);
/// Fewer keys are read one by one through the cache, which takes a quarter of a second from a bucket.
pub const PREFETCH_KEYS_MIN: usize = 8;

/// Messages that wait for one actor before senders have to wait.
pub const MAILBOX_CAPACITY: usize = 64;
/// Documents that an initial sync reads again because their fields may be out of order. Their keys take about 200 MB.
pub const DOUBTFUL_DOCUMENTS_MAX: Threshold = Threshold::new("DOUBTFUL_DOCUMENTS_MAX", 1_000_000, 1);
/// Ids of missing documents in one request to an agent.
pub const FETCH_BATCH: usize = 1000;
/// Bytes of ids in such a request, in hexadecimal; a single longer id is a request of its own.
pub const FETCH_BATCH_BYTES: usize = MIB;

/// The longest key of the local key-value disk.
pub const KV_KEY_MAX_BYTES: usize = 256;
/// The largest value of the local key-value disk. sled 0.34 moves larger pages to files of their own, which no flush
/// syncs: see `crates/host/src/real/sled_kv.rs`.
pub const KV_VALUE_MAX_BYTES: usize = (64 << 10) - 1;
/// After this many seconds a flush of the local key-value disk counts as hung, and the process ends. A flush takes
/// milliseconds; Linux waits 30 seconds for a request to a disk before it resets the disk, which may happen once within
/// a flush.
pub const KV_FLUSH_MAX_SECONDS: u64 = 60;

/// Open files that a daemon or an agent may need at once: 512 threads that read or write one each, 4 connections for each
/// of 512 replica sets, 16 for each of [`RESTORES_RUNNING_MAX`] restores, and a quarter more for users and other nodes.
pub const OPEN_FILES_WANTED: u64 = 4096;
/// The advice to the user if a process may open too few files.
pub const OPEN_FILES_CURE: &str =
    "raise the hard limit (LimitNOFILE= of a systemd unit, --ulimit nofile= of a container)";
/// Calls of one kind (opens, reports, oplog, documents) that an agent makes at once, each on a connection. That is four times
/// the frames that a daemon reads at once, and leaves most of its 1024 connections to others.
pub const SERVICE_CALLS_AT_ONCE: usize = 64;

/// Reports in one request: all that an agent with 4096 idle streams has at one tick of its clock.
pub const POLLS_PER_BATCH: usize = 256;
/// Polls of all idle streams of an agent, each of which also queries its source…
pub const IDLE_POLLS_PER_SECOND: u64 = 250;
/// …but no stream pauses for longer than this, because a daemon expects a report within five seconds.
pub const IDLE_POLL_PAUSE_MAX_MS: u64 = 2000;

/// Second copies of one cluster. The leader reads every new block once for each.
pub const COPIES_MAX: usize = 4;
/// How long deletions rest after a store has rejected one. Each attempt is billed, and retention rules count in days.
pub const REJECTED_DELETION_REST_SECONDS: u64 = 3600;
/// How often a leader writes a marker if it writes no catalog. A store that is set back by less may go unnoticed until a check.
pub const MARKER_INTERVAL_SECONDS: u64 = 60;
/// The markers of one store that the control state remembers. The store keeps three; the others failed, or arrive late.
pub const MARKERS_REMEMBERED: usize = 16;
/// How long the first store keeps expired snapshots and oplog for a copy: a weekend. Without a limit, a lost copy would fill it.
pub const COPY_AWAITED_MS: i64 = 3 * 86_400_000;
/// How long a copy keeps a kept or held snapshot that has vanished from the first store: a month, to restore it after a loss.
pub const COPY_ORPHAN_KEPT_MS: i64 = 30 * 86_400_000;
/// How long the alert about a copy that has ended stays open, unless a user acknowledges it: the default delay of the trash.
pub const COPY_ENDED_ALERT_MS: i64 = 7 * 86_400_000;
/// By how much more than its interval a copy may lag. With the default interval that makes five minutes.
pub const COPY_LAG_MAX_MS: i64 = 180_000;
/// How long a snapshot may wait while the oplog is copied. Restores from the copy only take longer meanwhile.
pub const COPY_SNAPSHOT_LAG_MAX_MS: i64 = 86_400_000;
/// Replica sets whose oplog is copied at the same time; each holds a segment in memory.
pub const COPY_OPLOGS_AT_ONCE: usize = 8;

/// The largest command that is submitted to the cluster, encoded.
pub const COMMAND_MAX_BYTES: usize = 32 << 10;
/// The most bytes of encoded commands in one Raft entry.
pub const ENTRY_MAX_BYTES: usize = 48 << 10;
/// The control state is stored in pieces of this size.
pub const CONTROL_PIECE_BYTES: usize = 32 << 10;
/// The largest encoded control state that a node reads from its disk or from a peer.
pub const CONTROL_STATE_MAX_BYTES: usize = 256 * MIB;
/// Commands that wait to be submitted before callers have to wait.
pub const CONTROL_MAILBOX_CAPACITY: usize = 1024;

/// The largest settings, key or certificate file. The trusted authorities of a whole system, with their descriptions,
/// take about one MiB.
pub const TEXT_FILE_MAX_BYTES: usize = 4 * MIB;
/// Bytes of a log file in a support bundle, which should still fit into an e-mail.
pub const SUPPORT_LOG_FILE_MAX_BYTES: u64 = 4 << 20;

/// Seconds between two regular probes of a store. Three stores and four copies then cost $0.03 a month at Amazon.
pub const STORE_PROBE_INTERVAL_S: u64 = 2 * 3600;
/// `doctor` warns of clocks that differ by so many seconds: more than a slow answer explains.
pub const CLOCK_SKEW_WARNING_S: u64 = 5;
/// `doctor` warns so many days before a certificate expires. Automatic renewals are due at 30 days, so one has failed.
pub const CERTIFICATE_WARNING_DAYS: i64 = 21;
/// By default, a directory is nearly full with less than this percentage of free space, which a groom needs to rewrite packs.
pub const SPACE_LOW_PERCENT: u64 = 10;

/// The longest API key in a file: it has to fit into an HTTP header, and servers accept 8 KiB for all headers.
pub const KEY_MAX_BYTES: usize = 4 << 10;
/// The longest connection string.
pub const URI_MAX_BYTES: usize = 4 << 10;
/// The longest name of an image.
pub const IMAGE_NAME_MAX_BYTES: usize = 256;
/// The longest text of a problem or error that users see; longer ones are truncated.
pub const PROBLEM_MAX_BYTES: usize = 2 << 10;
/// The longest request or cursor of a restore in the control state.
pub const RESTORE_TEXT_MAX_BYTES: usize = 24 << 10;

/// Deployments in one cluster.
pub const DEPLOYMENTS_MAX: usize = 4096;
/// Items in a page of a list, unless the request says otherwise: about two screens.
pub const PAGE_DEFAULT_ITEMS: usize = 50;
/// Most items in a page of a list. All deployments fit into one, so that a caller can get them in one order.
pub const PAGE_MAX_ITEMS: usize = 5000;
/// Replica sets in one deployment.
pub const REPLICA_SETS_PER_DEPLOYMENT: usize = 256;
/// Snapshots of one replica set that are requested but not complete.
pub const SNAPSHOTS_WAITING_PER_SET: usize = 8;
/// A collection is counted exactly if it has at most this many changes since its last compaction. For each, a block may
/// have to be read, which takes a tenth of a millisecond: five seconds at most.
pub const COUNT_CHANGES_MAX: Threshold = Threshold::new("COUNT_CHANGES_MAX", 50_000, 10);

/// The longest retention in hours, which the point-in-time window is counted in: a year.
pub const RETENTION_MAX_HOURS: u32 = 366 * 24;
/// The longest retention in days: ten years.
pub const RETENTION_MAX_DAYS: u32 = 3660;
/// The longest retention in weeks: ten years.
pub const RETENTION_MAX_WEEKS: u32 = 523;
/// The longest retention in months: ten years.
pub const RETENTION_MAX_MONTHS: u32 = 120;
/// The longest retention in years. Some laws demand records for a lifetime.
pub const RETENTION_MAX_YEARS: u32 = 100;

/// Requests that read the past of one deployment on one daemon at once. Each may fill a memtable and keep a core busy.
pub const PAST_READS_MAX: usize = 4;
/// The same for all deployments together, so that a busy one leaves two slots to the others.
pub const PAST_READS_OF_ALL_MAX: usize = PAST_READS_MAX + 2;
/// Bytes that such a request reads unless it asks for more: a scan by mistake must not read terabytes from a billed store.
pub const PAST_READ_DEFAULT_BYTES: u64 = 100_000_000_000;
/// How long a read of the past runs unless it asks for more: the time for those bytes at 30 MB/s.
pub const PAST_DEFAULT_SECONDS: u64 = 3600;
/// How long a read of the past runs at most, so that a forgotten reader frees its slot.
pub const PAST_MAX_SECONDS: u64 = 86_400;
/// Memory for what it must hold before it answers: sorted documents, versions, counts of changes. MongoDB sorts in as much.
pub const PAST_MEMORY_MAX_BYTES: usize = 100 * MIB;
/// Memory of a point in time that a daemon keeps open: several hundred thousand small updates. A larger one is built for each request.
pub const PAST_INSTANT_MAX_BYTES: Threshold = Threshold::new("PAST_INSTANT_MAX_BYTES", 32 * MIB, 4 << 10);
/// Hashes that a daemon keeps of a replica set's unmerged oplog slices: 8 MB, enough for 3000 writes a second.
pub const UNMERGED_KEYS_MAX: Threshold = Threshold::new("UNMERGED_KEYS_MAX", 1_000_000, 10);

/// Bytes of a transaction of an undo, a rewind or a follower, unless one write is larger: enough that the round trip does not matter.
pub const WRITE_BATCH_BYTES: usize = 4 * MIB;
/// Documents in one transaction if they belong together: seconds of work, where a server allows a minute.
pub const WRITE_UNIT_DOCUMENTS: usize = 10_000;
/// Their bytes, old and new together. A server holds a transaction in its cache, which has at least 256 MB.
pub const WRITE_UNIT_BYTES: usize = 32 * MIB;
/// Unique values that move, and documents of selected transactions, in one plan. Ordering them takes about 300 bytes each.
pub const WRITE_DEPENDENCIES_MAX: usize = 500_000;
/// Values of one document in one unique index that order the writes. Compound keys over arrays multiply.
pub const UNIQUE_VALUES_MAX: usize = 1000;
/// Runs that one undo takes back: as many ids as fit into its audit entry.
pub const UNDONE_RUNS_MAX: usize = 8;

/// Rules in the id of an incident. Most have one or two; with this many, the id still fits into a command line.
pub const INCIDENT_RULES_MAX: usize = 200;
/// Rows that one selection names, and that one incident leaves. Each change is compared with all of them.
pub const SELECTED_ROWS_MAX: usize = 500;
/// Changed documents that are read for all incidents of one search. The ids of one take up to 1 KiB of memory.
pub const INCIDENT_DOCUMENTS_MAX: usize = 20_000;
/// Sets of changed paths that a search tells apart. Applications have dozens, unless they use values as field names.
pub const CHANGE_SHAPES_MAX: usize = 1000;

/// How many bytes of a capped collection are sorted in memory. The rest goes to scratch storage.
pub const CAPPED_SORT_BYTES: Threshold = Threshold::new("CAPPED_SORT_BYTES", 64 * MIB, 32 << 10);
/// Rows that a request sorts in memory before it writes them to scratch storage. An undo has five such sorts.
pub const SPOOL_RUN_BYTES: Threshold = Threshold::new("SPOOL_RUN_BYTES", 16 * MIB, 4 << 10);
/// A block of such a run. A reader holds one of each run: 100 MB for 50 GB of rows.
pub const SPOOL_BLOCK_BYTES: usize = 32 << 10;

/// Chunks of a sharded cluster that is restored as a whole; each takes about a hundred bytes of memory.
pub const CHUNKS_MAX: usize = 4_000_000;

/// A batch for a data directory has at most so many documents, whose keys in 64 indexes then take about half of [`DBPATH_BATCH_KEYS_BYTES`].
pub const DBPATH_BATCH_DOCUMENTS: Threshold = Threshold::new("DBPATH_BATCH_DOCUMENTS", 4096, 16);
/// The memory for the keys of one batch: about 700 000 short ones. An index that needs more is left to the server.
pub const DBPATH_BATCH_KEYS_BYTES: Threshold = Threshold::new("DBPATH_BATCH_KEYS_BYTES", 28 * MIB, 64 << 10);
/// The keys of a collection that are sorted in memory while as many more arrive. Their buffers may take twice as much.
pub const DBPATH_SORT_BYTES: Threshold = Threshold::new("DBPATH_SORT_BYTES", 64 * MIB, 1 << 10);
/// Sorted runs that are merged at once, so that 16 GiB of keys need one pass, and 4 TiB two.
pub const DBPATH_MERGED_RUNS_MAX: Threshold = Threshold::new("DBPATH_MERGED_RUNS_MAX", 256, 2);
/// Collections whose indexes the members of a restored replica set build at their start, each on a thread…
pub const DBPATH_BUILDS_MAX: usize = 64;
/// …and the memory of these builds: five large ones, where a server would run three by itself.
pub const DBPATH_BUILDS_BYTES: u64 = 1 << 30;
/// The members of a replica set, as in MongoDB.
pub const REPLICA_SET_MEMBERS_MAX: usize = 50;

/// Patterns in the filter of a deployment. The agent may try each on every oplog entry.
pub const FILTER_PATTERNS_MAX: usize = 100;
/// The length of such a pattern: that of the longest namespace.
pub const FILTER_PATTERN_MAX_BYTES: usize = 255;
/// Collections that are named where a filter leaves some out, or a snapshot lacks some; the others are only counted.
pub const COLLECTIONS_NAMED: usize = 5;

/// Restores that run at once.
pub const RESTORES_RUNNING_MAX: usize = 32;
/// Running restores of one deployment, which leaves a quarter to the others.
pub const RESTORES_RUNNING_PER_DEPLOYMENT: usize = 24;
/// Restores that are kept in the control state, running ones included.
pub const RESTORES_KEPT: usize = 500;
/// How long `latest` and a hold wait for the backup to reach the source. An idle agent polls every two seconds at the least.
pub const PRESENT_WAIT_SECONDS: u64 = 5;
/// The same for a snapshot that must be current. It outlasts an election at the source, and ends before a client gives up.
pub const CURRENT_WAIT_SECONDS: u64 = 60;
/// The members of a source that are remembered: as many as a replica set can have.
pub const SOURCE_MEMBERS_MAX: usize = 50;
/// The length of a member's address: a host name of 253 bytes, and its port.
pub const ADDRESS_OF_MEMBER_MAX_BYTES: usize = 260;
/// The incarnations of a replica set for which it is remembered where their head stopped. Each needed a resync by a user.
pub const HEAD_STOPS_KEPT: usize = 8;

/// Oplog entries between two window images. A restore replays them twice, in about ten seconds.
pub const WINDOW_IMAGE_ENTRIES: u64 = 2_000_000;
/// Window images of one replica set: a day at 1500 writes a second. They take 16 KiB of a catalog's piece, which is a command.
pub const WINDOW_IMAGES_MAX: Threshold = Threshold::new("WINDOW_IMAGES_MAX", 64, 2);
/// What window images may add by default to the blocks of the snapshots and the head. A large source needs about 2 %.
pub const WINDOW_IMAGE_BUDGET_PERCENT: u64 = 50;
/// The least default budget for them. It costs cents, and spares a small and busy source replays of hours of oplog.
pub const WINDOW_IMAGE_BUDGET_MIN_BYTES: u64 = 1 << 30;

/// The rules of a restore as JSON, with their lists: about 400 000 ObjectIds. Each request for a plan carries them.
pub const RULES_MAX_BYTES: usize = 16 * MIB;
/// Rules up to this size take half of the record of their restore. Longer ones lie in the store.
pub const RULES_IN_RECORD_MAX_BYTES: usize = RESTORE_TEXT_MAX_BYTES / 2;
/// The memory for the lists in all filters of a restore: 100 000 ids in about 35 different filters.
pub const RULE_LISTS_MEMORY_BYTES: usize = 512 * MIB;
/// The file of a list, which may be in UTF-16 and have further columns.
pub const RULE_LIST_FILE_MAX_BYTES: usize = 64 * MIB;
/// The shortest secret of masks. Whoever guesses it can test guesses of the masked values.
pub const MASK_SECRET_MIN_BYTES: usize = 16;

/// The longest cursor of a restore that one command carries. A longer one is saved in pieces.
pub const CURSOR_IN_STATE_BYTES: Threshold = Threshold::new("CURSOR_IN_STATE_BYTES", RESTORE_TEXT_MAX_BYTES, 64);
/// How many accounts one command of a restore looks up or inserts, which bounds its size.
pub const ACCOUNTS_PER_COMMAND: Threshold = Threshold::new("ACCOUNTS_PER_COMMAND", 1000, 2);
/// The pieces of all cursors and rules: a quarter of [`CONTROL_STATE_MAX_BYTES`], and enough for about 200 000 collections.
pub const TEXT_PIECES_MAX_BYTES: usize = 64 * MIB;
/// Failed restores that are kept with their cursor.
pub const RESTORES_RESUMABLE: usize = 8;
/// Remarks about one restore that are kept, including those on omitted data; the others are only counted…
pub const RESTORE_REMARKS_KEPT: usize = 16;
/// …of which omissions leave so many to the other remarks…
pub const RESTORE_REMARKS_AT_LEAST: usize = 4;
/// …and the longest of them.
pub const RESTORE_REMARK_MAX_BYTES: usize = 256;
/// The report of a verified restore in the control state, as JSON. It lists about 300 collections, and counts the others.
pub const READ_BACK_REPORT_MAX_BYTES: usize = 16 << 10;

/// Checks of one replica set that wait or run.
pub const CHECKS_WAITING_PER_SET: usize = 8;
/// Ended checks of one kind that are kept for each replica set.
pub const CHECKS_KEPT_PER_KIND: usize = 5;
/// Findings of one check that are kept as text; the others are only counted.
pub const CHECK_FINDINGS_KEPT: usize = 20;
/// The longest text of a finding.
pub const FINDING_MAX_BYTES: usize = 512;
/// Damaged objects of one replica set that are listed one by one. All others share a record, or one for each incarnation whose oplog
/// is among them.
pub const DAMAGE_KEPT_PER_SET: Threshold = Threshold::new("DAMAGE_KEPT_PER_SET", 256, 2);
/// The most bytes of an `_id` in a finding, which must also hold a second one and the name of the collection.
pub const SHOWN_ID_BYTES: usize = 80;

/// A range that is compared with the source ends after this many bytes, which both sides read within a second…
pub const COMPARED_RANGE_BYTES: u64 = 8 * MIB as u64;
/// …or after this many documents, which take as long if they are small.
pub const COMPARED_RANGE_DOCUMENTS: usize = 20_000;
/// The most documents of a range that cannot end earlier, or of which the source has far more than the backup. Each
/// takes about 300 bytes of memory while the differences are searched.
pub const COMPARED_RANGE_MAX_DOCUMENTS: usize = 500_000;
/// The most bytes of one answer of an agent to a comparison: enough for the largest range with `_id`s of 200 bytes.
pub const COMPARED_ANSWER_MAX_BYTES: usize = 128 * MIB;
/// Copies from the source wait in memory until they have this size, which fits into the memtable; then they take effect.
pub const REPAIR_BYTES: u64 = 64 * MIB as u64;
/// The most bytes that one comparison copies again. For more, an initial sync is faster.
pub const REPAIRED_MAX_BYTES: u64 = 16 * REPAIR_BYTES;
/// Repairs of one replica set that are kept: more than one a day for the longest point-in-time window, which is a year.
pub const REPAIRS_KEPT_PER_SET: usize = 512;

/// Alerts that are kept, open ones included.
pub const ALERTS_KEPT: usize = 500;
/// Earlier episodes of an alert that are kept for a failing channel. More would say nothing but that the alert flaps.
pub const ALERT_EPISODES_KEPT: usize = 4;
/// For how long after its end a channel is told of an episode that it has missed. A day later, that is no news.
pub const MISSED_ALERT_NEWS_MS: i64 = 86_400_000;
/// Holds of one deployment that are kept, released ones included.
pub const HOLDS_KEPT: usize = 100;
/// The losses before its point in time that the record of a restore names, at up to [`FINDING_MAX_BYTES`] each.
pub const RESTORE_LOSSES_KEPT: usize = 3;

/// The steps of a source's clock that are kept. Each outage of the whole source is one, and a wrong clock makes two.
pub const CLOCK_STEPS_KEPT: usize = 32;
/// How much faster than the leader's running time the expiry time may advance. So it makes up for an outage in as long again.
pub const EXPIRY_TIME_SPEED_MAX: i64 = 2;
/// How often the expiry time advances: as often as retention looks for expired snapshots.
pub const EXPIRY_TIME_STEP_MS: i64 = 10_000;
/// A clock that is further from the expiry time is in doubt. A night without daemons, or a wrong time zone, is less.
pub const EXPIRY_TIME_DOUBT_MS: i64 = 86_400_000;
/// A recorded date that is further in the future comes from a wrong clock. Less only delays periodic work a little.
pub const DATE_AHEAD_MAX_MS: i64 = 600_000;
/// A longer pause between two oplog entries counts as a step of the clock: an idle server writes one within 20 seconds.
pub const CLOCK_STEP_FORWARD_S: u32 = 30;
/// An entry that is more than this older than the one before shows a step back. Less may come from a write that was held up.
pub const CLOCK_STEP_BACK_S: u32 = 5;

/// Entries in the trash. Each has an open alert, and retention reads all of them. Beyond this number deletions are
/// rejected, since dropping an entry would let a flood of requests shorten the delay.
pub const TRASH_ENTRIES_MAX: usize = 2000;
/// Entries in the trash for one deployment, which leaves a quarter to the others.
pub const TRASH_ENTRIES_PER_DEPLOYMENT: usize = 1500;
/// Patterns for collections that a deployment empties on purpose: what disappears there does not count as a loss.
pub const PURGES_MAX: usize = 64;
/// The longest `database.collection`, by MongoDB's own limit.
pub const NAMESPACE_MAX_BYTES: usize = 255;
/// The longest id, kind and subject of an alert together.
pub const ALERT_ID_MAX_BYTES: usize = 1024;

/// Actions that the control state keeps of the audit log.
pub const AUDIT_KEPT: usize = 1000;
/// Reads of the past that it keeps beside them, so that no read displaces another kind of action.
pub const AUDIT_READS_KEPT: usize = 1000;
/// A full audit log drops rejected requests first while it has more than these, so they displace a tenth of it at most.
pub const AUDIT_REFUSALS_KEPT: usize = AUDIT_KEPT / 10;
/// Equal reads within this time have one entry: a graphical client sends several for each click.
pub const AUDIT_REPEAT_MS: u64 = 3_600_000;
/// The longest text of an action.
pub const AUDIT_TEXT_MAX_BYTES: usize = 256;
/// The names of collections in one entry: about a hundred usual ones. Further ones are only counted.
pub const AUDIT_COLLECTIONS_MAX_BYTES: usize = 2048;
/// The settings in one entry. No request has more.
pub const AUDIT_SETTINGS_MAX: usize = 16;
/// Entries that wait in the control state for the store. All recent ones fit twice, since they enter at once after an upgrade.
pub const AUDIT_BUFFERED_MAX: usize = 2 * (AUDIT_KEPT + AUDIT_READS_KEPT);
/// Months that the store keeps the audit log by default: a yearly audit finds the whole year before it.
pub const AUDIT_KEPT_MONTHS: u32 = 13;

/// Nodes of one cluster.
pub const NODES_MAX: usize = 64;
/// API keys of one cluster.
pub const KEYS_MAX: usize = 4096;
/// Keys of one person who signs in: one for each terminal and tab. A further sign-in ends the oldest.
pub const KEYS_OF_PERSON_MAX: usize = 16;
/// Revoked keys from files that are remembered, and as many others. Each adds about 130 bytes to every catalog.
pub const REVOKED_KEYS_KEPT: usize = 1000;
/// Deployments to which one API key can be limited.
pub const KEY_SCOPE_MAX: usize = 64;

/// Attempts to create a checkpoint while an operation such as a rename is running at its time. The last attempt is
/// used anyway, and marked.
pub const CHECKPOINT_ATTEMPTS: u32 = 12;
/// The pause after the first attempt, in milliseconds; each pause is twice as long as the one before…
pub const CHECKPOINT_REST_MS: i64 = 500;
/// …up to this: about two minutes in all.
pub const CHECKPOINT_REST_MAX_MS: i64 = 16_000;
/// How many of the running operations are listed…
pub const UNDER_WAY_KEPT: usize = 8;
/// …and the longest text of each.
pub const UNDER_WAY_MAX_BYTES: usize = 400;
