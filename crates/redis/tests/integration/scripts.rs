//! The limits of scripts, and their cache. `beside_redis` compares their replies with Redis.

use crate::support::{Client, Served, shut_down};

pub(crate) async fn eval(client: &mut Client, script: &str) -> String {
    client.send_words(&["EVAL", script, "0"].map(str::to_owned)).await;
    client.reply().await
}

#[tokio::test]
async fn f24_a_script_reaches_neither_the_machine_nor_the_next_script() {
    let served = Served::start().await;
    let mut client = served.client().await;
    for name in
        "os io require loadstring load dofile debug package getfenv setfenv print coroutine".split(' ')
    {
        let reply = eval(&mut client, &format!("return type({name})")).await;
        assert!(reply.contains("nonexistent global variable"), "{name}: {reply}");
    }
    for script in [
        "x = 1",
        "rawset(_G, 'x', 1)",
        "redis.call = nil",
        "string.x = 1",
        "getmetatable('').x = 1",
        "getmetatable(_G).x = 1",
        "setmetatable(_G, nil)",
    ] {
        let reply = eval(&mut client, script).await;
        assert!(reply.contains("readonly table"), "{script}: {reply}");
    }
    for script in ["return (", "\x06\x03bytecode", &format!("return {}1", "(".repeat(100_000))] {
        assert!(eval(&mut client, script).await.starts_with("!ERR Error compiling script"));
    }
    served.node.shutdown().await;
}

#[tokio::test]
async fn f24_a_script_at_a_limit_writes_nothing_and_fails_alone() {
    let served = Served::start().await;
    // Each database has its own interpreter, so the cases run side by side.
    let check = async |(database, (script, why)): (usize, (&str, &str))| {
        let commands = format!(
            "SELECT {database}; INCR n; EVAL \"redis.call('incr', 'n') {script}\" 0; EVAL \"return redis.call('incr', 'n')\" 0"
        );
        let replies = served.client().await.pipeline(&commands).await;
        assert!(
            replies.contains(why) && replies.ends_with("nothing was written; (2)"),
            "{script}: {replies}"
        );
    };
    let cases = [
        ("while true do pcall(function() while true do end end) end", "longer than"),
        ("string.find(('a'):rep(999), ('a*'):rep(40) .. 'b')", "longer than"),
        ("return #('x'):rep(1e8)", "needs more than"),
        ("pcall(string.rep, 'x', 1e8)", "needs more than"),
        ("xpcall(string.rep, type, 'x', 1e8)", "needs more than"),
        (
            "redis.call('setrange', 'v', 2e6, 'x') local t = {} while pcall(function() t[#t + 1] = redis.call('getrange', 'v', #t, -1) end) do end",
            "needs more than",
        ),
        ("local t = {} t[1] = t return t", "levels"),
        ("return table.create(99, ('x'):rep(1e6))", "bytes"),
    ];
    futures_util::future::join_all(cases.into_iter().enumerate().map(check)).await;
    served.node.shutdown().await;
}

#[tokio::test]
async fn a_loaded_script_runs_on_every_node_until_a_flush() {
    let nodes = Served::three().await;
    let digest = nodes[1].client().await.ask("SCRIPT LOAD return_7").await;
    let (mut other, command) = (nodes[2].client().await, format!("EVALSHA {digest} 0"));
    assert_eq!(other.pipeline(&command).await, "(7)");
    assert_eq!(nodes[0].client().await.ask("SCRIPT FLUSH").await, "OK");
    assert!(other.pipeline(&command).await.starts_with("!NOSCRIPT"));
    shut_down(nodes).await;
}

#[tokio::test]
async fn a_script_rounds_no_number_and_names_a_missing_feature() {
    let served = Served::start().await;
    let mut client = served.client().await;
    for (script, part) in [
        ("return cjson.encode({2^53, 0.1 + 0.2})", "[9007199254740992,0.30000000000000004]"),
        ("cjson.encode_sparse_array(true)", "cjson.encode_sparse_array is not supported"),
        ("redis.setresp(3)", "redis.setresp supports only"),
        ("redis.set_repl(redis.REPL_NONE)", "redis.set_repl supports only"),
        ("return {verbatim_string = {format = 'mkd', string = ''}}", "verbatim_string supports only"),
        ("#!lua flags=no-writes\nreturn 1", "flags is not supported"),
    ] {
        let reply = eval(&mut client, script).await;
        assert!(reply.contains(part), "{script}: {reply}");
    }
    served.node.shutdown().await;
}
