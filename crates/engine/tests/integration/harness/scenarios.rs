//! Scenarios determined by one seed. Each panics when the store breaks a promise. The tests run them over
//! many seeds, and use them to find planted bugs.

pub(crate) mod backups;
pub(crate) mod busy;
pub(crate) mod full_segments;
pub(crate) mod linked;
pub(crate) mod namespace_corruption;
pub(crate) mod namespaces;
pub(crate) mod ranges;
pub(crate) mod record_log_faults;
pub(crate) mod sorting;
pub(crate) mod system_entries;
pub(crate) mod transactions;

use pentad_engine::env::Clock;
use pentad_engine::env::sim::{Effect, Fault, Op, Part, Repeat, Rng, SimDisk};
use pentad_engine::{Durability, ErrorKind, Store};

use super::check::check_points;
use super::images::{commit_and_find, edited, react, refused};
use super::program::{Mix, keys, step};
use super::request::{Change, End, Request};
use super::world::{Cut, World};

/// Creates a world with settings drawn from the seed.
pub(crate) fn world_of(seed: u64) -> (World, Mix) {
    let mut world = World::new(seed);
    let mix = shape(&mut world);
    (world, mix)
}

/// Draws the settings of a new world.
pub(crate) fn shape(world: &mut World) -> Mix {
    world.probes = keys();
    // Two thirds of the worlds write a checkpoint at every close and compaction.
    if !world.nonce.is_multiple_of(3) {
        world.checkpoint_bytes = 0;
    }
    world.compresses = world.nonce % 4 == 1;
    world.segment_bytes = 4096 << world.rng.below(3);
    if world.rng.chance(300) {
        world.window = 1 + world.rng.below(20);
    }
    let all = Mix::ALL;
    match world.rng.below(6) {
        0 => Mix { os_per_mille: 0, ..all },
        1 => Mix { os_per_mille: 900, ..all },
        2 => Mix { time: 30, maintenance: 12, ..all },
        3 => Mix { readers: 20, maintenance: 15, ..all },
        4 => Mix { streams: 15, ..all },
        _ => all,
    }
}

/// Power cuts between and within operations, and during the recoveries that follow.
pub(crate) fn power_cuts(seed: u64) {
    run_with_cuts(seed, |_| Cut::Power);
}

/// Like [`power_cuts`], mixed with kills.
pub(crate) fn kills_and_power_cuts(seed: u64) {
    run_with_cuts(seed, |rng| if rng.chance(600) { Cut::Kill } else { Cut::Power });
}

fn run_with_cuts(seed: u64, cut: fn(&mut Rng) -> Cut) {
    play(&mut world_of(seed).0, world_of(seed).1, cut);
}

/// Runs the rounds of a world: open, work, cut.
pub(crate) fn play(world: &mut World, mix: Mix, cut: fn(&mut Rng) -> Cut) {
    for _ in 0..5 {
        open_through_cuts(world, cut);
        let steps = world.rng.below(50);
        if world.rng.chance(650) {
            let operations = world.rng.below(150);
            world.power_off_after(operations);
        }
        for _ in 0..steps {
            if let Err(stop) = step(world, mix) {
                world.accept_if_off(&stop);
                break;
            }
        }
        if world.is_open() && !world.is_off() && world.rng.chance(300) {
            world.check();
        }
        let cut = cut(&mut world.rng);
        world.cut(cut);
    }
    open_through_cuts(world, cut);
    finish(world);
}

/// Opens the store; some opens are interrupted.
fn open_through_cuts(world: &mut World, cut: fn(&mut Rng) -> Cut) {
    for _ in 0..3 {
        if world.rng.chance(400) {
            world.check_files();
        }
        if !world.rng.chance(350) {
            break;
        }
        let operations = world.rng.below(40);
        world.power_off_after(operations);
        if let Err(stop) = world.open() {
            world.accept_if_off(&stop);
        }
        let cut = cut(&mut world.rng);
        world.cut(cut);
    }
    world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
}

/// The final content survives a clean close and open, and then a cut.
pub(crate) fn finish(world: &mut World) {
    let must = |world: &mut World, act: fn(&mut World) -> Result<(), super::stop::Stop>| {
        act(world).unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    };
    must(world, |world| world.commit(&Request::put(Durability::Disk, "last", b"v1")));
    must(world, World::close);
    must(world, World::open);
    must(world, |world| world.commit(&Request::put(Durability::Disk, "last", b"v2")));
    world.cut(Cut::Power);
    must(world, World::open);
    world.check();
}

/// Errors, short transfers and interrupted calls at random operations. After a failure readers continue;
/// writers either continue too or learn that the store is poisoned until it is reopened.
pub(crate) fn failing_disk(seed: u64) {
    let (mut world, mix) = world_of(seed);
    work_on_a_failing_disk(&mut world, mix);
}

/// The rounds of [`failing_disk`].
pub(crate) fn work_on_a_failing_disk(world: &mut World, mix: Mix) {
    for _ in 0..5 {
        let fault = random_fault(&mut world.rng);
        let during_open = world.rng.chance(200);
        if during_open {
            world.disk.inject(fault);
        }
        if let Err(stop) = world.open() {
            accept_fault(world, &fault, &stop);
            world.disk.take_faults();
            world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
        }
        if !during_open {
            world.disk.inject(fault);
        }
        let mut failed = false;
        for _ in 0..world.rng.below(40) {
            if let Err(stop) = step(world, mix) {
                accept_fault(world, &fault, &stop);
                failed = true;
                break;
            }
        }
        world.disk.take_faults();
        if failed && world.is_open() {
            after_failure(world);
        }
        match world.rng.below(3) {
            0 => world.abandon(),
            1 => world.cut(Cut::Kill),
            _ => world.cut(Cut::Power),
        }
    }
    world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    finish(world);
}

/// A writeback fails at one of the writes of a program with several streams in one commit, and then the power does.
pub(crate) fn failed_writeback_of_streams(seed: u64) {
    let mut world = World::new(seed);
    let effect = Effect::FailedWriteback(std::io::ErrorKind::Other);
    let fault = Fault { on: Op::Write, nth: seed, effect, repeat: Repeat::Once };
    world.disk.inject(fault);
    if let Err(stop) = super::small_programs::streams_in_the_log(&mut world) {
        accept_fault(&world, &fault, &stop);
    }
    world.disk.take_faults();
    world.cut(Cut::Power);
    world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
}

pub(crate) fn random_fault(rng: &mut Rng) -> Fault {
    const KINDS: [std::io::ErrorKind; 3] =
        [std::io::ErrorKind::Other, std::io::ErrorKind::StorageFull, std::io::ErrorKind::PermissionDenied];
    const OPS: [Op; 12] = [
        Op::Sync,
        Op::Sync,
        Op::Write,
        Op::Write,
        Op::Allocate,
        Op::SetLength,
        Op::Rename,
        Op::SyncDir,
        Op::Create,
        Op::Open,
        Op::Map,
        Op::Remove,
    ];
    let on = OPS[rng.index(OPS.len())];
    let effect = match (on, rng.below(4)) {
        (Op::Write, 0) => Effect::Short,
        (Op::Write, 1) => Effect::Interrupted,
        (Op::Write, 2) => Effect::FailedWriteback(KINDS[rng.index(KINDS.len())]),
        _ => Effect::Error(KINDS[rng.index(KINDS.len())]),
    };
    // An interrupted call is retried, so a permanent interruption would never end.
    let lasting = effect != Effect::Interrupted && rng.chance(150);
    let repeat = if lasting { Repeat::Always } else { Repeat::Once };
    Fault { on, nth: 1 + rng.below(30), effect, repeat }
}

/// Accepts a failure that the fault explains.
pub(crate) fn accept_fault(world: &World, fault: &Fault, stop: &super::stop::Stop) {
    let struck = fault.repeat == Repeat::Always || world.disk.faults_waiting() == 0;
    assert!(struck, "{}: failed before {fault:?} struck: {stop}", world.context());
    let harmless = matches!(fault.effect, Effect::Short | Effect::Interrupted);
    assert!(!harmless, "{}: {fault:?} is no failure: {stop}", world.context());
}

/// Checks that the failed commit is invisible and that all earlier ones are visible.
pub(crate) fn after_failure(world: &mut World) {
    let context = format!("{}, after a failure", world.context());
    let store = world.store().clone();
    assert_eq!(store.sequence().0, world.past.sequence(), "{context}: sequence");
    check_points(&store, world.state(), store.now().0, &keys(), &context);
    world.check_readers();
    let poisoned = store.stats().poisoned;
    let request = Request::put(Durability::Disk, "after", b"v");
    if !poisoned {
        // The fault is over, so the store must work.
        world.commit(&request).unwrap_or_else(|stop| panic!("{context}: not poisoned, and yet: {stop}"));
        return;
    }
    let batch = request.to_batch(&store).unwrap_or_else(|stop| panic!("{context}: {stop}"));
    match store.commit(batch) {
        Err(error) => assert_eq!(error.kind(), ErrorKind::Poisoned, "{context}: {error}"),
        Ok(_) => panic!("{context}: the store says that it is poisoned, and takes writes"),
    }
}

/// A world with a few commits, puts and batches, in one segment.
fn small_world(seed: u64) -> World {
    let mut world = World::new(seed);
    world.segment_bytes = 65_536;
    world.probes = keys();
    world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    let commits = 1 + world.rng.below(6);
    for n in 0..commits {
        let request = small_request(&mut world.rng, n);
        world.commit(&request).unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    }
    world
}

/// A put or a batch of up to three puts, with values of up to 200 bytes that do not end in zeros.
pub(crate) fn small_request(rng: &mut Rng, n: u64) -> Request {
    let changes = (0..=rng.below(3)).map(|at| {
        let mut value = vec![0; 1 + rng.index(200)];
        rng.fill(&mut value);
        Change::Put { key: format!("key {n}.{at}").into_bytes(), value: value.into(), end: End::Never }
    });
    Request::of(Durability::Disk, changes.collect())
}

/// The last frame is truncated, or its rest is zeros or noise: recovery drops exactly that commit, as a
/// whole.
pub(crate) fn torn_tail(seed: u64) {
    let mut world = small_world(seed);
    let request = small_request(&mut world.rng, 100);
    let Some(written) = commit_and_find(&mut world, &request) else { return };
    let image = world.disk.image();
    let at = written.range.start + world.rng.index(written.range.len());
    let mut rng = world.rng.clone();
    let torn = edited(&image, &written.file, |bytes| match rng.below(3) {
        0 => bytes.truncate(at),
        1 => bytes[at..].fill(0),
        _ => {
            let end = (at + 600).min(bytes.len());
            let (old, noise) = (bytes[at], &mut bytes[at..end]);
            rng.fill(noise);
            if noise[0] == old {
                noise[0] ^= 1;
            }
        }
    });
    lost_last(&world, torn, &format!("seed {seed}, last frame {written:?} cut at {at}"));
}

/// Checks that the store in `image` holds all commits of the world but the last, and works.
pub(crate) fn lost_last(world: &World, image: super::images::Image, context: &str) {
    let mut past = world.past.clone();
    let last = past.sequence() - 1;
    past.on_os = last;
    past.on_disk = last;
    let disk = SimDisk::from_image(0, &image);
    let mut after = World::on(1, disk, past, world.clock.wall_ns());
    after.probes = keys();
    after.check_files();
    after.open().unwrap_or_else(|stop| panic!("{context}: {stop}"));
    assert_eq!(after.past.sequence(), last, "{context}: sequence");
    finish(&mut after);
}

/// The same damage as in [`torn_tail`], but the store was closed or a later frame proves that the frame was
/// synced. That is damage, not a torn tail, so nothing may be trimmed.
pub(crate) fn cut_after_close(seed: u64) {
    let mut world = small_world(seed);
    let request = small_request(&mut world.rng, 100);
    let Some(written) = commit_and_find(&mut world, &request) else { return };
    let at = written.range.start + world.rng.index(written.range.len());
    if world.rng.chance(500) {
        world.close().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
        let context = format!("seed {seed}, closed, last frame {written:?} cut at {at}");
        let torn = edited(&world.disk.image(), &written.file, |bytes| bytes.truncate(at));
        refused(&world, &torn, &[ErrorKind::Damaged], &context);
    } else {
        let later = small_request(&mut world.rng, 101);
        world.commit(&later).unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
        let context = format!("seed {seed}, frame {written:?} zero from {at}, with one behind it");
        let torn = edited(&world.disk.image(), &written.file, |bytes| bytes[at..written.range.end].fill(0));
        react(&world, &torn, &written.file, &world.past, &context);
    }
}

/// Flips one bit in a frame of a closed store, or in a frame of a killed store that a later frame covers.
pub(crate) fn bit_flips(seed: u64) {
    let mut world = small_world(seed);
    let request = small_request(&mut world.rng, 100);
    let Some(written) = commit_and_find(&mut world, &request) else { return };
    if world.rng.chance(500) {
        world.close().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    } else {
        let later = small_request(&mut world.rng, 101);
        world.commit(&later).unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    }
    let image = world.disk.image();
    for _ in 0..8 {
        let at = written.range.start + world.rng.index(written.range.len());
        let bit = world.rng.below(8);
        let context = format!("seed {seed}, bit {bit} of byte {at} of {written:?} flipped");
        let corrupt = edited(&image, &written.file, |bytes| bytes[at] ^= 1 << bit);
        react(&world, &corrupt, &written.file, &world.past, &context);
    }
}

/// Flips bits in a checkpoint, and in the log that it covers, which an open does not read.
pub(crate) fn corrupt_checkpoint(seed: u64) {
    let mut world = World::new(seed);
    world.checkpoint_bytes = 0;
    world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    for number in 0..8 {
        let request = small_request(&mut world.rng, number);
        world.commit(&request).unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    }
    world.close().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    let image = world.disk.image();
    for (file, bytes) in &image {
        let used = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
        let kind = file.extension().map(|kind| kind.to_string_lossy().into_owned());
        if !matches!(kind.as_deref(), Some("checkpoint" | "log")) {
            continue;
        }
        for _ in 0..12 {
            let (at, bit) = (world.rng.index(used), world.rng.below(8));
            let context = format!("seed {seed}, bit {bit} of byte {at} of {} flipped", file.display());
            let corrupt = edited(&image, file, |bytes| bytes[at] ^= 1 << bit);
            react(&world, &corrupt, file, &world.past, &context);
        }
    }
}

/// A power cut loses one unsynced commit but not those after it. The later ones must never come back,
/// whatever is written in their place and however often the store is cut.
pub(crate) fn gaps(seed: u64) {
    let mut world = World::new(seed);
    world.compresses = world.nonce % 4 == 1;
    world.segment_bytes = 4096 << world.rng.below(3);
    world.probes = keys();
    world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    for round in 0..4 {
        for n in 0..2 + world.rng.below(5) {
            // Give each commit its own sectors, so that it can be lost alone.
            let mut value = vec![0; 600 + world.rng.index(1500)];
            world.rng.fill(&mut value);
            let durability = if world.rng.chance(250) { Durability::Disk } else { Durability::Os };
            let request = Request::put(durability, format!("key {round}.{n}"), &value);
            world.commit(&request).unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
        }
        let is_data = |part: Part| matches!(part, Part::Data { .. });
        let pending = world.disk.pending(512);
        let writes: Vec<u64> =
            pending.iter().filter(|part| is_data(part.part)).map(|part| part.operation).collect();
        let lost = writes.get(world.rng.index(writes.len())).copied();
        let all_lost = world.rng.chance(200);
        let after = world.disk.crash_exact(512, &mut |part| {
            !(is_data(part.part) && (all_lost || Some(part.operation) == lost))
        });
        world.past.lose_power();
        world.put_on(after);
        world.check_files();
        world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
        let value = [round; 700];
        let request = Request::put(Durability::Disk, "after", &value);
        world.commit(&request).unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
        let nothing_more = world.disk.crash_exact(512, &mut |_| false);
        world.past.lose_power();
        world.put_on(nothing_more);
        world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    }
    finish(&mut world);
}

/// A compaction, a prune, a commit that starts a segment, a close and checkpoints, each interrupted at every
/// one of their operations.
pub(crate) fn cuts_in_maintenance(seed: u64) {
    let (mut world, mix) = world_of(seed);
    world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    for _ in 0..40 {
        step(&mut world, mix).unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    }
    let maintenance = MAINTENANCE[world.rng.index(MAINTENANCE.len())];
    world.close().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
    let mut rng = world.rng.clone();
    cut_everywhere(&world, maintenance, |_| vec![rng.bits()]);
}

/// A maintenance operation, which rearranges files.
pub(crate) type Maintenance = fn(&mut World) -> Result<(), super::stop::Stop>;

/// Every maintenance operation.
pub(crate) const MAINTENANCE: [Maintenance; 7] = [
    |world| world.compact(),
    |world| {
        let before = world.past.sequence();
        world.prune(before)?;
        world.compact()
    },
    |world| {
        for n in 0..3 {
            let durability = if n == 1 { Durability::Disk } else { Durability::Os };
            world.commit(&Request::put(durability, format!("roll {n}"), &[b'r'; 3000]))?;
        }
        Ok(())
    },
    World::close,
    |world| {
        let before = world.past.sequence();
        world.prune(before)?;
        world.rearrange("maintain", Store::maintain)
    },
    |world| {
        world.commit(&Request::put(Durability::Os, "covered", &[b'c'; 500]))?;
        world.checkpoint()?;
        world.commit(&Request::put(Durability::Os, "behind", b"it"))?;
        world.checkpoint()
    },
    |world| {
        world.checkpoint()?;
        world.compact()?;
        world.commit(&Request::delete(Durability::Os, "a"))?;
        world.checkpoint()
    },
];

/// Runs `maintenance` on copies of a closed world and powers off after 0, 1, 2 … operations. Each cut is
/// resolved in the ways given by `seeds`, and the remaining store is opened. Returns the number of cuts.
pub(crate) fn cut_everywhere(
    base: &World,
    maintenance: Maintenance,
    mut seeds: impl FnMut(u64) -> Vec<u64>,
) -> u64 {
    assert!(!base.is_open(), "the base is closed");
    for operations in 0.. {
        let mut world = World::on(operations, base.disk.kill(), base.past.clone(), base.clock.wall_ns());
        world.window = base.window;
        world.compresses = base.compresses;
        world.segment_bytes = base.segment_bytes;
        world.checkpoint_bytes = base.checkpoint_bytes;
        world.probes = base.probes.clone();
        world.open().unwrap_or_else(|stop| panic!("{}: {stop}", world.context()));
        world.power_off_after(operations);
        let result = maintenance(&mut world);
        if let Err(stop) = &result {
            world.accept_if_off(stop);
        }
        let done = result.is_ok() && !world.is_off();
        for seed in seeds(operations) {
            let mut past = world.past.clone();
            past.lose_power();
            let mut after = World::on(seed, world.disk.crash(seed), past, base.clock.wall_ns());
            after.nonce = Rng::new(seed ^ (operations << 32)).bits();
            after.window = base.window;
            after.segment_bytes = base.segment_bytes;
            after.checkpoint_bytes = base.checkpoint_bytes;
            after.probes = base.probes.clone();
            after.check_files();
            after.open().unwrap_or_else(|stop| panic!("{}, cut after {operations}: {stop}", after.context()));
            finish(&mut after);
        }
        if done {
            return operations;
        }
    }
    unreachable!("every operation ends")
}

/// Runs a small program to its end, then deletes the checkpoints and checks that the log alone restores the
/// same content. A valid checkpoint would hide an entry that compaction has lost.
pub(crate) fn without_checkpoints(seed: u64) {
    let programs = super::small_programs::PROGRAMS;
    let (name, program) = programs[usize::try_from(seed).expect("a small seed") % programs.len()];
    let mut world = World::new(seed);
    program(&mut world).unwrap_or_else(|stop| panic!("{name}, {}: {stop}", world.context()));
    if world.is_open() {
        world.close().unwrap_or_else(|stop| panic!("{name}, {}: {stop}", world.context()));
    }
    let mut image = world.disk.image();
    image.retain(|path, _| path.extension().is_none_or(|extension| extension != "checkpoint"));
    let disk = SimDisk::from_image(seed, &image);
    let mut bare = World::on(seed, disk, world.past.clone(), world.clock.wall_ns());
    bare.window = world.window;
    bare.segment_bytes = world.segment_bytes;
    bare.open().unwrap_or_else(|stop| panic!("{name}, without checkpoints: {stop}"));
    finish(&mut bare);
}
