//! Models of the protocol in `docs/internals/processes.md`. A search visits every interleaving of their steps,
//! with a kill after any of them. Each planted bug breaks one rule of that page, and must be found.
//!
//! The models check the design. `kills.rs` checks the code.

use std::collections::HashSet;
use std::hash::Hash;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    None,
    AcknowledgeBeforePublish,
    VersionBeforeFrame,
    FrameLoadedBeforeVersion,
    WriterTestsBeforeItRaises,
    ReaderTestsBeforeItRaises,
    PinNotConfirmed,
    PinTestedBeforeCatalog,
    NoReceipt,
    ReceiptInLaterFrame,
    NoReceiptOfRefusal,
    IdsRestart,
    SlotNotExclusive,
}

type Violation = Result<(), &'static str>;

trait Model: Clone + Default + Eq + Hash {
    const ACTORS: u8;

    /// Takes the next atomic step of an actor, if it has one.
    fn step(&mut self, actor: u8, bug: Bug) -> Violation;
}

fn search<M: Model>(bug: Bug) -> Violation {
    let (mut seen, mut open) = (HashSet::new(), vec![M::default()]);
    while let Some(state) = open.pop() {
        for actor in 0..M::ACTORS {
            let mut next = state.clone();
            next.step(actor, bug)?;
            if seen.insert(next.clone()) {
                open.push(next);
            }
        }
    }
    Ok(())
}

fn check<M: Model>(bugs: &[(Bug, &str)]) {
    assert_eq!(search::<M>(Bug::None), Ok(()));
    bugs.iter().for_each(|&(bug, found)| assert_eq!(search::<M>(bug), Err(found), "{bug:?}"));
}

/// Advances a program counter, and returns the step to take. If `is_swapped`, the step `first` changes places
/// with its successor.
fn advance(counter: &mut u8, steps: u8, swaps: &[(bool, u8)]) -> u8 {
    let step = std::mem::replace(counter, (*counter + 1) % steps);
    let swap = swaps.iter().find(|&&(is_swapped, first)| is_swapped && (first..=first + 1).contains(&step));
    swap.map_or(step, |(_, first)| 2 * first + 1 - step)
}

/// Writers publish frames in the head, and a reader catches up before each read.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Publishing {
    writer: u8,
    reader: u8,
    kills: u8,
    written: u8,
    acknowledged: u8,
    /// The version and the frame: in the head, as loaded, and as applied.
    head: (u8, u8),
    loaded: (u8, u8),
    applied: (u8, u8),
    owed: u8,
}

impl Model for Publishing {
    const ACTORS: u8 = 3;

    fn step(&mut self, actor: u8, bug: Bug) -> Violation {
        let swaps = [(bug == Bug::VersionBeforeFrame, 1), (bug == Bug::AcknowledgeBeforePublish, 2)];
        match actor {
            0 if self.written < 4 => match advance(&mut self.writer, 4, &swaps) {
                0 => self.written += 1,
                1 => self.head.1 = self.written,
                2 => self.head.0 += 1,
                _ => self.acknowledged = self.written,
            },
            // The next writer publishes the frames that it has recovered.
            1 if self.kills < 2 => (self.kills, self.writer) = (self.kills + 1, 1),
            2 => match advance(&mut self.reader, 4, &[(bug == Bug::FrameLoadedBeforeVersion, 1)]) {
                0 => self.owed = self.acknowledged,
                1 => self.loaded.0 = self.head.0,
                2 => self.loaded.1 = self.head.1,
                _ => {
                    if self.loaded.0 != self.applied.0 {
                        self.applied = self.loaded;
                    }
                    return if self.applied.1 < self.owed { Err("stale read") } else { Ok(()) };
                }
            },
            _ => {}
        }
        Ok(())
    }
}

#[test]
fn f29_model_reads_see_acknowledged_commits() {
    let bugs = [Bug::AcknowledgeBeforePublish, Bug::VersionBeforeFrame, Bug::FrameLoadedBeforeVersion];
    check::<Publishing>(&bugs.map(|bug| (bug, "stale read")));
}

/// Readers open the store while writers recover it and compact its only segment.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Opening {
    writer: u8,
    reader: u8,
    /// The segment in the catalog, and the removed ones as bits.
    listed: u8,
    removed: u8,
    is_changing: bool,
    saw_scanning: bool,
    /// The input of the compaction, and whether it had a pin.
    input: (u8, bool),
    is_scanning: bool,
    /// Whether the reader has decided to read the end of the active file.
    scans: bool,
    chosen: u8,
    pin: Option<u8>,
}

impl Model for Opening {
    const ACTORS: u8 = 4;

    fn step(&mut self, actor: u8, bug: Bug) -> Violation {
        let swaps = [(bug == Bug::WriterTestsBeforeItRaises, 0), (bug == Bug::PinTestedBeforeCatalog, 3)];
        match actor {
            0 if self.listed < 3 && self.writer < 6 => match advance(&mut self.writer, 7, &swaps) {
                0 => (self.is_changing, self.input.0) = (true, self.listed),
                1 => self.saw_scanning = self.is_scanning,
                2 if self.scans && !self.saw_scanning => return Err("truncated under a scan"),
                3 => self.listed += 1,
                4 => self.input.1 = self.pin == Some(self.input.0),
                5 if !self.input.1 => self.removed |= 1 << self.input.0,
                _ => {}
            },
            1 => (self.writer, self.is_changing) = (0, false),
            2 if self.reader < 6 => {
                match advance(&mut self.reader, 7, &[(bug == Bug::ReaderTestsBeforeItRaises, 0)]) {
                    0 => self.is_scanning = true,
                    1 => self.scans = !self.is_changing,
                    2 => self.chosen = self.listed,
                    3 => self.pin = Some(self.chosen),
                    4 if self.chosen != self.listed && bug != Bug::PinNotConfirmed => self.reader = 2,
                    5 if self.removed & 1 << self.chosen != 0 => return Err("missing file"),
                    _ => {}
                }
            }
            3 => (self.reader, self.is_scanning, self.scans, self.pin) = (0, false, false, None),
            _ => {}
        }
        Ok(())
    }
}

#[test]
fn f29_model_writers_spare_the_files_of_readers() {
    check::<Opening>(&[
        (Bug::WriterTestsBeforeItRaises, "truncated under a scan"),
        (Bug::ReaderTestsBeforeItRaises, "truncated under a scan"),
        (Bug::PinNotConfirmed, "missing file"),
        (Bug::PinTestedBeforeCatalog, "missing file"),
    ]);
}

/// Two members hold one slot, one after the other. Each sends a request of two jobs. The first job is refused
/// unless the second one has run. Leaders die, and connections break.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Forwarding {
    member: usize,
    sent: u8,
    is_waiting: bool,
    /// The requests in the threads of the leader: the member, its attempt, and the next step.
    serving: [Option<(usize, u8, u8)>; 2],
    /// The log: how often the second job of each member has run, and the ids in the two receipts.
    executed: [u8; 2],
    receipts: [Option<usize>; 2],
}

impl Forwarding {
    fn serve(&mut self, thread: usize, bug: Bug) -> Violation {
        let Some((member, attempt, step)) = self.serving[thread] else { return Ok(()) };
        let id = Some(if bug == Bug::IdsRestart { 0 } else { member });
        let has_receipt = |job: usize| attempt > 1 && self.receipts[job] == id;
        let mut next = step + 1;
        match step {
            0 if has_receipt(0) => {}
            0 if self.executed[member] > 0 => return Err("out of order"),
            0 if bug != Bug::NoReceiptOfRefusal => self.receipts[0] = id,
            1 if has_receipt(1) => next = 4,
            2 if self.executed[member] > 0 => return Err("executed twice"),
            2 if matches!(bug, Bug::NoReceipt | Bug::ReceiptInLaterFrame) => self.executed[member] += 1,
            2 => (self.executed[member], self.receipts[1]) = (1, id),
            3 if bug == Bug::ReceiptInLaterFrame => self.receipts[1] = id,
            4 if self.executed[member] == 0 => return Err("acknowledged and lost"),
            _ => {}
        }
        self.serving[thread] = (next <= 4).then_some((member, attempt, next));
        Ok(())
    }
}

impl Model for Forwarding {
    const ACTORS: u8 = 6;

    fn step(&mut self, actor: u8, bug: Bug) -> Violation {
        let is_admitted = self.serving == [None; 2] || bug == Bug::SlotNotExclusive;
        match actor {
            0 | 1 => return self.serve(actor.into(), bug),
            2 if !self.is_waiting && self.sent < 3 && is_admitted => {
                if let Some(free) = self.serving.iter_mut().find(|thread| thread.is_none()) {
                    (self.sent, self.is_waiting) = (self.sent + 1, true);
                    *free = Some((self.member, self.sent, 0));
                }
            }
            3 => self.is_waiting = false,
            4 => (self.serving, self.is_waiting) = ([None; 2], false),
            5 if self.member == 0 => (self.member, self.sent, self.is_waiting) = (1, 0, false),
            _ => {}
        }
        Ok(())
    }
}

#[test]
fn f29_model_repeated_requests_run_once_and_in_order() {
    check::<Forwarding>(&[
        (Bug::NoReceipt, "executed twice"),
        (Bug::ReceiptInLaterFrame, "executed twice"),
        (Bug::NoReceiptOfRefusal, "out of order"),
        (Bug::IdsRestart, "acknowledged and lost"),
    ]);
    assert!(search::<Forwarding>(Bug::SlotNotExclusive).is_err());
}
