//! The applications whose threads compete and never wait for a clock. The soak runs them too.

use super::app::App;

pub(super) fn total(rows: &[(String, i64)]) -> i64 {
    rows.iter().map(|(_, number)| number).sum()
}

pub(super) fn bank(app: &App) {
    app.fill("account:", 3, 100);
    app.contend(12, 3, |thread| {
        for round in 0..4 {
            app.transact(|bank, _| {
                for (step, amount) in [(0, -thread), (1, thread)] {
                    let account = format!("account:{:04}", (thread + round + step) % 3);
                    let balance = bank.number(&account).unwrap_or(0);
                    bank.set(&account, balance + amount);
                }
                let transfers = bank.number("transfers").unwrap_or(0);
                bank.set("transfers", transfers + 1);
            });
            assert_eq!(total(&app.transact(|audit, _| audit.numbers("account:", 9))), 300);
        }
    });
    assert_eq!(total(&app.rows("transfers")), 48);
}

/// Taking the head cost the whole queue, and conflicted with every producer.
pub(super) fn job_queue(app: &App) {
    app.fill("job:a", 300, 1);
    app.transact(|queue, run| {
        assert_eq!((queue.numbers("job:", 1).len(), run), (1, 1));
        queue.set("peeked", 1);
        app.store.put("job:z", "1").unwrap();
    });
    app.contend(6, 2, |thread| {
        for _ in 0..8 {
            app.transact(|queue, _| {
                if thread < 2 {
                    let last = queue.number("produced").unwrap_or(0);
                    queue.set("produced", last + 1);
                    queue.set(&format!("job:b{last:04}"), 1);
                } else if let Some((job, _)) = queue.numbers("job:", 1).pop() {
                    queue.remove(&job);
                    queue.set(&format!("done:{job}"), 1);
                }
            });
        }
    });
    assert_eq!(app.rows("done:"), Vec::from_iter((0..32).map(|job| (format!("done:job:a{job:04}"), 1))));
    assert_eq!(total(&app.rows("job:")), 301 + 16 - 32);
}

pub(super) fn sign_ups(app: &App) {
    app.contend(6, 2, |thread| {
        for mail in (0..10).map(|round| (round + thread / 2) % 10) {
            app.transact(|users, _| {
                if users.number(&format!("mail:{mail}")).is_none() {
                    let id = users.number("users").unwrap_or(0);
                    users.set("users", id + 1);
                    users.set(&format!("user:{id}"), mail);
                    users.set(&format!("mail:{mail}"), id);
                }
            });
        }
    });
    let mut indexed =
        Vec::from_iter(app.rows("mail:").iter().zip(0..).map(|((_, id), mail)| (format!("user:{id}"), mail)));
    indexed.sort();
    assert_eq!((indexed.len(), app.rows("user:")), (10, indexed));
}
