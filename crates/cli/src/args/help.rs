//! The long texts that `--help` prints below the options.
//!
//! `GENERAL` belongs to `pentad --help`. Every other constant belongs to the verb of its name, and gives that
//! verb's details and its output with `--json`. The remaining verbs keep their texts beside their arguments.
//!
//! A pipe gets each text with the line breaks that it has here. For a narrow terminal, `reflow` breaks the
//! paragraphs anew, but never an example: a line that begins with two spaces and `pentad`.

pub(super) const GENERAL: &str = "\
Keys and values are bytes. The output shows unprintable bytes as \\xNN (hexadecimal) and a backslash as \\\\. Keys on the
command line are read the same way, and values are stored as typed. An ambiguous backslash, as in C:\\x64, is refused.
--raw turns \\xNN and \\\\ off everywhere, and --escaped reads them all.

--store pentad://HOST:PORT,HOST:PORT is a cluster, the same as --endpoints HOST:PORT,HOST:PORT.
--store s3://BUCKET/PREFIX (also gs://, az://) is a store on object storage, in a build with the feature s3, gcs or
azure. Credentials come from the environment. A verb that writes fails beside a running writer of this store.

BYTES is a number, or a size with a unit: kB, MB, GB and TB are powers of 1,000, and KiB, MiB, GiB and TiB of 1,024.

Exit codes:
  0    success (also when the reader of a pipe closes it)
  1    a key does not exist, or a condition does not hold
  2    wrong usage, or unusable input
  3    the store or the operating system reported an error, `verify` found damage, or `repair` skipped something
  130  interrupted (Ctrl-C, SIGTERM, SIGHUP)";

pub(super) const GET: &str = "\
A pipe or a file gets the value byte for byte. A terminal gets \\xNN for unprintable bytes other than newlines and tabs, and
a newline at the end, unless you pass --raw.

With --json, one object: {\"key\", \"value\"}, as in the jsonl format.";

pub(super) const LOG: &str = "\
Shows one commit on each line, oldest first: sequence, time (UTC), number of changes, and the first keys, with + for a stored
value and - for a delete. Only the changes of one keyspace count; --namespace selects another. A commit that has none of
them shows `in another namespace, or without keys`. With --table, only the commits that change its rows are listed.

With --json, one object for each commit: {\"sequence\", \"time\" (RFC 3339), \"time_ns\" (since 1970), \"changes\": [{\"op\": \"put\",
\"key\", \"bytes\"} or {\"op\": \"delete\", \"key\"}]}; \"key_base64\" replaces \"key\" if it is not UTF-8. A commit without
changes in this keyspace adds \"elsewhere\": true.";

pub(super) const WATCH: &str = "\
Shows each commit that changes a watched key, once and in order. A put shows its deadline. An expiry is not a commit and is not
shown.

With --endpoints the command follows new commits until --limit or Ctrl-C, also when nodes fail. To continue later, pass the next
sequence with --from. In a directory it follows a running writer in the same way. Without a writer, and in a bucket, it ends with
the last commit.

With --json, one object for each commit: {\"sequence\", \"time\" (RFC 3339), \"time_ns\" (since 1970), \"changes\": [{\"op\": \"put\",
\"key\", \"value\", \"expires_ns\" if it expires} or {\"op\": \"delete\", \"key\"}]}. With --previous each change has \"previous\", null if the
key did not exist. \"key_base64\", \"value_base64\" and \"previous_base64\" replace fields that are not UTF-8.";

pub(super) const STATS: &str = "\
On a terminal, bars follow. They compare live data, garbage and the retained log with the whole store, and show the
largest prefixes of the keyspace. A prefix ends with : or / or |, or is a table. The search for them stops after two seconds.

The retained log holds both live data and garbage. A server shows its live data and the rest, a bucket only prefixes, and
a token for a prefix gets no bars. After a large range delete, the bars and `bound` estimate the live data until a writer
has cleaned up.

If all keys share a prefix, such as /registry/, the next level is shown. The sizes count keys and values before compression,
and come from samples beyond about 1,000 keys. Unfinished counts are marked with `about` or `at least`.

With --json, one object: {\"keys\", \"sequence\", \"oldest_batch\" (null if no commit is retained), \"oldest_readable\"
(the oldest commit that --at can read; null if there is no commit), \"tail\", \"disk_bytes\", \"reserve_bytes\",
\"live_bytes\", \"held_bytes\" (of these, entries that are visible only at older commits), \"dead_bytes\", \"segments\",
\"stream_segments\", \"index_bytes\", \"checkpoint_bytes\" (0 without a checkpoint), \"checkpoint_age_bytes\",
\"checkpoint_failure\" (or null), \"unfinished_tail_bytes\", \"namespaces_fault\" (why some namespaces are unknown, or
null), \"scrub\": null without a scrub, or {\"bytes_per_second\", \"done_bytes\", \"total_bytes\", \"passes\",
\"last_pass_ns\" (null before the first pass), \"found\", \"findings\": like \"damage\" of verify}}. In a cluster or a
bucket only \"keys\", \"sequence\", \"oldest_batch\", \"oldest_readable\" and \"namespaces_fault\".

Every place adds \"namespaces\": [{\"name\" (empty for the main keyspace), \"keys\", \"bytes\" (estimated beyond 4,096
keys; null in a bucket)}]. A directory with a size bound adds \"bound\", the object of `pentad bound`.";

pub(super) const PRUNE: &str = "\
No entry changes. `log`, `watch` and --at can no longer go back to the pruned commits, and compaction can free their space:
`prune --keep 0` and then `compact` free everything that was overwritten or deleted.

With --json, one object: {\"pruned\": COMMITS, \"oldest_batch\" (null if no commit is retained)}.";

pub(super) const VERIFY: &str = "\
Changes nothing. A torn tail is an unfinished write of a killed process. It was never acknowledged, and the next writer drops it. Every
other part that fails its checksum is damage: it is listed with file, offset and, if known, sequence and key, and the exit code is 3.

With --endpoints, each named node checks its own store while it runs, one node after the other; members that are not named are not
checked, and neither is the Raft log. This needs the scope admin. Each line begins with the address of its node. With --json each
node has an object of its own, with its address in \"node\". The exit code is 3 if any node is damaged or does not answer.

In a bucket the check ends at the first damage, and segments are tables.

With --json, one object: {\"segments\", \"frames\", \"entries\", \"bytes\", \"torn_tail\": null or {\"file\", \"offset\", \"bytes\"},
\"damage\": [{\"file\", \"offset\", \"sequence\", \"key\", \"what\"}]}. Unknown sequences and keys are null. \"key_base64\" and
\"file_base64\" replace fields that are not UTF-8.";

pub(super) const REPAIR: &str = "\
Reads the store in --store, even if it fails to open, and changes nothing in it. Copies every intact entry with its
deadline into a new store, which must not exist. The new store's sequences begin at 1. If something could not be copied,
it is listed, and the exit code is 3:
  skipped   a region that cannot be read at all. A commit that was lost there may have overwritten or deleted any key,
            so values may be older than the acknowledged ones, and deleted keys may be back.
  left out  an entry with a damaged value.
The new store appears when it is complete and durable. Ctrl-C removes the unfinished copy. After a kill, a directory remains beside it
whose name begins with .pentad-repairing-; you can delete it.

With --json, one object: {\"entries\", \"bytes\", \"streams\", \"seconds\", \"complete\", \"store\", \"skipped\":
[{\"file\", \"offset\", \"first_frame\", \"last_frame\", \"sequence\", \"made_up_for\", \"what\"}], \"left_out\":
[{\"file\", \"offset\", \"sequence\", \"key\", \"what\"}]}. Unknown values are null. \"key_base64\", \"file_base64\" and
\"store_base64\" replace fields that are not UTF-8. If another copy replaced a skipped region (\"made_up_for\"), nothing
is missing.";

pub(super) const COMPACT: &str = "\
Overwritten and deleted entries take space while `log` lists their commits, usually the newest 64 MiB. --prune discards
these commits first; no entry changes. On a full disk, delete entries, then run `compact --prune`.

With --endpoints, each named node compacts its own store while it runs, one node after the other; members that are not
named keep their files. --prune discards the commits on all members. This needs the scope admin. Each line begins with
the address of its node. With --json each node has an object of its own, with its address in \"node\". Ctrl-C stops the
work on the node.

In a bucket the command becomes the writer, and deletes unused objects at once. A reading verb beside it can fail.

With --json, one object: {\"segments_before\", \"segments_after\", \"bytes_before\", \"bytes_after\", \"entries\",
\"damaged_segments\", \"held_back_segments\", \"pruned_commits\"}.";

pub(super) const PUT: &str = "\
The value is stored as typed, with its backslashes: JSON, paths and patterns need no doubling.
  pentad --store demo put cfg '{\"path\":\"C:\\\\temp\",\"text\":\"a\\nb\"}'
  pentad --store demo put dir 'C:\\temp'
A value is refused as ambiguous if it is not JSON, and every backslash in it begins \\xNN (a hexadecimal byte) or \\\\ (a
backslash). --raw stores it as typed, and --escaped reads the escapes. Both options apply to the key too.
  pentad --store demo put dir 'C:\\x64' --raw
  pentad --store demo put bytes '\\x00\\xff' --escaped
  pentad --store demo put dash '\\x2d' --escaped

A value over 8 MiB from standard input is streamed and may have any length. If the condition of an --if option does not hold, nothing
is stored, and the exit code is 1. Write times as 90s, 15m, 1h 30m, 7d.

With --json, one object: {\"sequence\"}.";

pub(super) const DEL: &str = "\
Deletes the given keys, names those that do not exist, and then exits with 1. With --prefix, --from or --to it deletes all keys in
that range and prints their number. Standard error then names the command that undoes the delete.

If the range holds every key, a terminal asks first. After a no, the exit code is 1. Without a terminal, an empty
--prefix or --from needs --yes.

With --json, one object: {\"deleted\", \"absent\", \"sequence\"}; the sequence is null if nothing was deleted.
If a token may only write, and only some of the keys existed, \"absent\" is null.";

pub(super) const INFO: &str = "\
With --json, one object: {\"key\", \"sequence\" (the commit that wrote the entry), \"bytes\" (of the value), \"checksum\" (CRC-32 of
the value), \"key_hash\" (XXH3-64), \"expires_ns\" (null for never), \"expires\" (RFC 3339), \"created_sequence\" (the
commit that created the key), \"versions\" (since then)}.";

pub(super) const EXPIRE: &str = "\
The value does not change. Write times as 90s, 15m, 1h 30m, 7d. If the key does not exist, the exit code is 1.

With --json, one object: {\"sequence\"}.";

pub(super) const INCR: &str = "\
The value is a decimal number. A missing key counts as 0. The command prints the sum, and refuses one beyond 64 bits.
The counter keeps its deadline. --ttl gives one to a new counter, for example for a limit that starts again every hour:
  pentad --store demo incr hits --ttl 1h

With --table, the table must exist, and the row must be a number in JSON. The command does not know your value type, so keep
the sum within its range.

With --json, one object: {\"value\", \"sequence\"}.";

pub(super) const TXN: &str = "\
The input has one JSON object on each line, conditions and changes in any order. All changes are one commit, which takes place only if
all conditions hold:
  {\"if\": KEY, \"absent\": true}                 the key does not exist
  {\"if\": KEY, \"present\": true}                the key exists
  {\"if\": KEY, \"value\": VALUE}                 the key has this value
  {\"if\": KEY, \"sequence\": N}                  this commit wrote the key last (see `pentad info`)
  {\"put\": KEY, \"value\": VALUE, \"ttl\": TIME}   stores a value; without \"ttl\" it never expires, and \"keep\" keeps its deadline
  {\"delete\": KEY}, {\"delete_prefix\": PREFIX}
  {\"increment\": KEY, \"by\": N, \"ttl\": TIME}    adds to a number; only a new counter gets the \"ttl\"
  {\"rename\": KEY, \"to\": KEY}
  {\"expire\": KEY, \"ttl\": TIME}                sets a time to live; without \"ttl\" removes it
Write times as \"90s\", \"15m\", \"1h 30m\", \"7d\". For bytes that are not UTF-8, add _base64 to the name of the field, as in
\"key_base64\".

If a condition does not hold, nothing changes, and the exit code is 1. Like `del --prefix`, delete_prefix names the command
that undoes it, and an empty prefix needs --yes or a yes on a terminal.

With --json, one object: {\"applied\", \"sequence\", \"deleted\", \"renewed\", \"counter\"}.";

pub(super) const SCAN: &str = "\
A row is key, tab, value, with \\xNN for unprintable bytes and \\\\ for a backslash. `import --format tsv --escaped` reads these rows,
and `import --format jsonl` those of --json. A terminal shortens long values to its width, unless you pass --full, --raw or --json.

With --json, one object for each row: {\"key\", \"value\"}; \"key_base64\" and \"value_base64\" replace fields that are not UTF-8. With
--count {\"count\"}, with --estimate {\"keys\", \"bytes\"}. With --paged the last object is {\"next\": TOKEN}, null after the last page;
without --json the token is a note on standard error.";

pub(super) const NAMESPACES: &str = "\
The first write with --namespace NAME creates the namespace. --drop deletes it with all its keys in one commit; compaction frees the
space.

With --json, one object: {\"namespaces\": [NAME, …]}, and with --drop {\"dropped\": NAME, \"sequence\"}.";

pub(super) const TABLES: &str = "\
Lists the tables of one namespace that have rows: name, key type, rows, and bytes on the disk. The bytes come from a sample
beyond 4,096 rows, and are - in a bucket. A table from before 0.1.1 appears after a program has written it again.
--drop deletes all rows of a table in one commit, and names the command that undoes it.
  pentad --store shop scan --table orders --prefix ada
  pentad --store shop get --table orders ada,42
  pentad --store shop put --table orders ada,43 '{\"item\":\"tea\"}'
  pentad --store shop del --table orders --prefix ada

Commas separate the parts of a key, and \\x2c is a comma within a part. Byte arrays are hexadecimal. These keys keep their escapes with
--raw and --json. --prefix and --from may omit the last parts. info, expire, incr, log, watch, export and import take
--table too.

Write -- before a key that begins with a minus. A new table needs --key-type. Values are raw bytes if the table's first row
is raw, and must be JSON otherwise; --codec raw and --codec json override that. The command does not know your value type,
so it cannot check the fields. Values in postcard pass unchanged through JSON and JSON Lines.
  pentad --store shop export orders.csv --table orders
  pentad --store copy import orders.csv --table orders --key-type str,u64

With --json, one object for each table: {\"table\", \"key_type\", \"rows\", \"bytes\" (null in a bucket)}. With --drop
{\"dropped\": NAME, \"deleted\", \"sequence\"}.";

pub(super) const BACKUP: &str = "\
Backs up the whole store with all its namespaces, whichever --namespace is given. TO is the directory with the backups
of this store; it is created if necessary. Each run copies only the data that earlier backups do not have. Other
processes can write to the store meanwhile.

With --endpoints it backs up the cluster at one point in time, with every write that was acknowledged before. Writes
continue. A directory holds the backups of one store or of one cluster. The command asks the node of the last backup
first, which sends only new data.
  pentad --endpoints 127.0.0.1:7420,127.0.0.1:7421 backup backups --keep 14

TO can be s3://BUCKET/PREFIX (also gs://, az://), in a build with the feature s3, gcs or azure. Credentials come from the environment.

--follow runs until a signal, and then copies once more. In each interval it copies the new commits, and prints the last one and the lag.
It checks TO every five minutes, and copies lost files again. A refusal at the start, such as for a wrong key, ends the command.
After any other failure it reports the lag and tries again; writes go on. It reports a gap if
the store has dropped commits meanwhile.
  pentad --store data.pentad backup s3://bucket/backups --follow --keep-for 7d

A backup shares no file with the store, unless you pass --hard-links. Links take no space, and survive the loss of the store's
directory, but not damage to its files.

With --json, one object: {\"number\", \"sequence\", \"oldest\" (the first commit that it can list), \"taken\" (RFC 3339), \"files\",
\"bytes\", \"copied\", \"copied_bytes\", \"linked\", \"reused\", \"given_up\"}. With --follow, one for each copy: the fields of `backups`, and
\"copied_bytes\", \"lag_seconds\", \"gap_after\" (the last commit before a new gap, or null). A problem prints {\"error\" or \"warning\",
\"lag_seconds\", \"last_sequence\"}.";

pub(super) const BACKUPS: &str = "\
Shows one backup on each line, oldest first: number, time (UTC), last commit, files, bytes. A file that several backups share counts for
each of them. A backup of --follow also shows the commits and the times that `restore --at` takes; any other has only its last
commit. Gaps go to standard error.

--verify reads every byte of the backups, writes nothing, and ends with exit code 3 if one is damaged. --remove also works on a
full disk, and also deletes the last backup.

With --json, one object for each backup: {\"number\", \"sequence\", \"oldest\", \"taken\", \"files\", \"bytes\", \"continuous\",
\"first_sequence\", \"first_time\", \"last_time\"}; with --verify {\"number\", \"damage\"}; with --remove {\"removed\"}.";

pub(super) const RESTORE: &str = "\
Creates the store that --store names, in a new or empty directory. It appears when every byte is verified and durable. Its sequences continue those of
the original. FROM is only read.

--at restores exactly the state after a commit or at a time. `pentad backups` shows the possible ones; any other is refused with exit code 2.
A token stays revoked if a later backup of the store has its revocation; one further commit then deletes it.

The backup of a bucket needs an empty URL as --store. After a failure, delete the objects there.

A damaged backup is refused with exit code 3, and no store is created; try an earlier one with --number. --damaged
restores it anyway, lists the damage, and exits with 3; `pentad repair` then copies the intact data. Ctrl-C removes the
unfinished store. After a kill, a directory remains beside or inside it whose name begins with .pentad-restoring-; you can delete
it.

--cluster creates the directory of a node from the backup of a cluster or of a store. Start it, and let the other nodes join:
  pentad --store n1 restore backups --cluster
  pentad serve --store n1 --listen 127.0.0.1:7420 --insecure

With --json, one object: {\"number\", \"sequence\", \"oldest\", \"taken\", \"files\", \"bytes\", \"entries\", \"seconds\", \"damage\": like that of
verify}. \"sequence\" is the last restored commit.";
