//! Random commands, pipelines and transactions on a few keys.

use pentad_testkit::Random;

const VALUES: &[&str] = &["0", "7", "-3", "text", "''", "3.5", "9223372036854775800", "'a b'"];
const PLACES: &[&str] = &["0", "1", "-1", "-2", "-100", "5", "100", "x"];

fn command(random: &mut Random) -> String {
    let mut key = || random.pick(&["a", "b", "c", "d"]);
    let (first, second) = (key(), key());
    let value = random.pick(VALUES);
    let (from, to) = (random.pick(PLACES), random.pick(PLACES));
    // No key expires during the test, and no two times are so near that the speed of a server could decide
    // which is later.
    let distant = ((1 + random.index(1_000_000)) * 1_000 + 100_000_000).to_string();
    let time = random.pick(&[distant.as_str(), &distant, "0", "-1", "x", "9223372036854775807"]);
    let option = random.pick(&["NX", "XX", "GT", "LT", "KEEPTTL", "GET", "PERSIST", "EX 90000"]);
    match random.index(40) {
        0..4 => format!("SET {first} {value}"),
        4 => format!("SET {first} {value} {option}"),
        5 => format!("SET {first} {value} PX {time}"),
        6 => format!("SETEX {first} {time} {value}"),
        7 => format!("SETNX {first} {value}"),
        8 => format!("GETSET {first} {value}"),
        9 => format!("GETDEL {first}"),
        10 => format!("GETEX {first} {option}"),
        11 => format!("MSET {first} {value} {second} {from}"),
        12 => format!("MSETNX {first} {value} {second} {from}"),
        13 => format!("MGET {first} {second} x"),
        14 => format!("APPEND {first} {value}"),
        15 => format!("GETRANGE {first} {from} {to}"),
        16 => format!("SETRANGE {first} {from} {value}"),
        17 => format!("INCR {first}"),
        18 => format!("DECRBY {first} {value}"),
        19 => format!("INCRBY {first} {value}"),
        20 => format!("STRLEN {first}"),
        21 => format!("DEL {first} {second}"),
        22 => format!("EXISTS {first} {second} {second}"),
        23 => format!("EXPIRE {first} {time}"),
        24 => format!("EXPIRE {first} {time} {option}"),
        25 => format!("PERSIST {first}"),
        26 => format!("EVAL \"return math.min(0, redis.call('ttl', KEYS[1]))\" 1 {first}"),
        27 => format!("RENAME {first} {second}"),
        28 => format!("RENAMENX {first} {second}"),
        29 => format!("COPY {first} {second}"),
        30 => "DBSIZE".to_owned(),
        31 => format!("SELECT {}", random.index(3)),
        32 => format!("SET {first} {value} {option} {}", random.pick(&["NX", "XX", "EX x", "PX 0", "GET"])),
        33 => random.pick(&["PING", "ECHO x", "UNWATCH", "NOSUCH", "GET", "PUBLISH nobody x"]).to_owned(),
        34 => format!("KEYS {first}*"),
        35 => format!(
            "EVAL \"return {{type(redis.pcall('incr', KEYS[1])), redis.call('getset', KEYS[2], ARGV[1])}}\" 2 {first} {second} {value}"
        ),
        _ => format!("GET {first}"),
    }
}

/// One packet of commands. It leaves no block open, but may leave keys watched.
pub(crate) fn packet(random: &mut Random) -> String {
    let commands = Vec::from_iter((0..=random.index(5)).map(|_| command(random))).join("; ");
    match random.index(10) {
        0..3 => format!("MULTI; {commands}; EXEC"),
        3 => format!("MULTI; {commands}; DISCARD"),
        4 | 5 => format!("{commands}; WATCH {}", random.pick(&["a", "b", "c d"])),
        _ => commands,
    }
}
