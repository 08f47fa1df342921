//! Buckets that lose, change and refuse the objects of backups, or are full. Each test runs with and without a key.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pentad_any::{
    BackupOptions, Backups, ContinuousBackup, Durability, EncryptionKey, ErrorKind, LocalOptions, Options,
    RestorePoint, Store, engine,
};
use pentad_testkit::{Random, until};
use tempfile::TempDir;

use super::on_demand;
use super::service::{Faults, Service, URL};

/// A store with short segments, and a bucket for its backups.
struct Case {
    store: Store,
    service: Service,
    random: Random,
    options: BackupOptions,
    is_encrypted: bool,
    _directory: TempDir,
}

/// The key is new, so it remembers no place, like that of another process.
fn with_key(options: &Options, is_encrypted: bool) -> Options {
    let options = options.clone();
    if is_encrypted { options.encryption_key(EncryptionKey::from_bytes(&[1; 32])) } else { options }
}

fn plain_and_encrypted(test: impl Fn(bool)) {
    for is_encrypted in [false, true] {
        eprintln!("encrypted: {is_encrypted}");
        test(is_encrypted);
    }
}

impl Case {
    fn new(seed: u64, is_encrypted: bool) -> Self {
        let directory = TempDir::new().unwrap();
        let short = LocalOptions::new().engine(engine::Options::new().segment_bytes(32 << 10));
        let of_store = Options::new().directory(short).durability(Durability::Deferred);
        let store = Store::open_with(directory.path().join("data"), &of_store).unwrap();
        let service = Service::start();
        let options = on_demand().target(with_key(&service.options, is_encrypted));
        Self { store, service, random: Random::new(seed), options, is_encrypted, _directory: directory }
    }

    fn write(&mut self, count: u64) {
        for _ in 0..count {
            self.store.put(self.random.below(20).to_string(), self.random.bytes(5_000)).unwrap();
        }
    }

    fn compact(&self) {
        self.store.prune(u64::MAX).unwrap();
        self.store.compact().unwrap();
    }

    fn follow(&self) -> ContinuousBackup {
        self.store.backup_continuously(URL, &self.options).unwrap()
    }

    fn backups(&self) -> Backups {
        Backups::at(URL).options(with_key(&self.service.options, self.is_encrypted))
    }

    fn assert_restores(&self, story: &str) {
        let to = TempDir::new().unwrap();
        let restored = self.backups().restore(RestorePoint::newest(), to.path().join("new")).expect(story);
        let rows = |store: &Store| Vec::from_iter(store.prefix("").map(Result::unwrap));
        assert!(rows(&restored) == rows(&self.store), "{story}");
    }

    /// Returns a description, and whether the backup can recover without an operator.
    fn harm(&mut self) -> (String, bool) {
        let mut bucket = self.service.bucket();
        let key = bucket.objects.keys().nth(self.random.index(bucket.objects.len())).unwrap().clone();
        let mut bytes = bucket.objects[&key].bytes.clone();
        let newest = bucket.objects.keys().rfind(|key| key.contains("/index/")).unwrap();
        let is_vital = key == *newest;
        let at = self.random.index(bytes.len().max(1));
        let harm = self.random.pick(&["lose", "change", "cut", "refuse", "fill"]);
        match harm {
            "lose" => drop(bucket.objects.remove(&key)),
            "change" => {
                bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1);
                bucket.put(&key, bytes);
            }
            "cut" => bucket.put(&key, bytes[..at].to_vec()),
            "refuse" => bucket.faults.requests_left = Some(self.random.below(15)),
            _ => bucket.faults.quota_bytes = Some(bucket.stored_bytes() + self.random.index(10_000)),
        }
        (format!("{harm} {key}"), !is_vital || matches!(harm, "refuse" | "fill"))
    }
}

/// Rounds went on after the loss of an object, and later backups inherited the loss or the damage.
#[test]
fn f38_no_success_in_a_harmed_bucket_fails_to_restore() {
    plain_and_encrypted(|is_encrypted| {
        let seeds = std::env::var("PENTAD_BACKUP_SEEDS").map_or(2, |count| count.parse().unwrap());
        for seed in 0..seeds {
            let mut case = Case::new(seed, is_encrypted);
            case.options = case.options.keep(2);
            case.write(20);
            let continuous = (seed % 2 == 0).then(|| case.follow());
            let back_up = |case: &Case| match &continuous {
                Some(backup) => backup.flush(),
                None => case.store.backup_with(URL, &case.options).map(drop),
            };
            back_up(&case).unwrap();
            for step in 0..12 {
                let count = case.random.below(5);
                case.write(count);
                if case.random.percent(20) {
                    case.compact();
                }
                let (harm, can_recover) = case.harm();
                let story = format!("seed {seed}, step {step}: {harm}");
                let result = back_up(&case);
                if let Some(backup) = &continuous {
                    assert_eq!(backup.status().last_error.is_some(), result.is_err(), "{story}");
                }
                case.service.bucket().faults = Faults::default();
                if let Err(error) = result.or_else(|_| back_up(&case)) {
                    assert!(!can_recover, "{story}: {error}");
                    case.service.bucket().objects.clear();
                    back_up(&case).expect(&story);
                }
                case.assert_restores(&story);
            }
        }
    });
}

/// Nothing read the target, so damage in an object stayed hidden until the day of the restore.
#[test]
fn f38_the_reread_finds_an_object_that_has_changed_in_silence() {
    plain_and_encrypted(|is_encrypted| {
        let mut case = Case::new(1, is_encrypted);
        case.write(20);
        case.follow().stop().unwrap();
        case.service.bucket().objects.values_mut().max_by_key(|object| object.bytes.len()).unwrap().bytes
            [10_000] ^= 1;
        assert!(!case.backups().verify().unwrap()[0].damage.is_empty());
        // The checks come four times within `keep_for`.
        case.options = case.options.keep_for(Duration::from_secs(1)).interval(Duration::from_millis(10));
        let backup = case.follow();
        until("the damage is reported", || backup.status().last_warning.is_some());
        backup.stop().unwrap();
        case.assert_restores("after the reread");
    });
}

/// Each attempt uploaded the base from its beginning, and left those objects behind.
#[test]
fn f38_a_failed_base_goes_on_and_failed_rounds_do_not_pile_up() {
    plain_and_encrypted(|is_encrypted| {
        let mut case = Case::new(2, is_encrypted);
        case.write(100);
        let attempts = (0..30).position(|attempt| {
            // Chunks without an index are sampled twice, to see whether the key object belongs to them.
            let for_samples = if attempt == 0 { 0 } else { 2 * 9 };
            case.service.bucket().faults.requests_left =
                Some(if is_encrypted { 18 + for_samples } else { 12 });
            case.store.backup_with(URL, &case.options).is_ok()
        });
        assert!(attempts > Some(0), "{attempts:?}");
        assert!(case.service.bucket().uploaded_bytes < 700_000);

        case.service.bucket().faults = Faults::default();
        let backup = case.follow();
        backup.flush().unwrap();
        let objects = case.service.bucket().objects.len();
        case.service.bucket().faults.refused_puts = Some("index");
        for number in 0..40 {
            case.store.put("short", number.to_string()).unwrap();
            backup.flush().unwrap_err();
        }
        assert!(case.service.bucket().objects.len() < objects + 20);
        case.service.bucket().faults = Faults::default();
        backup.stop().unwrap();
        case.assert_restores("after the failures");
    });
}

/// Old backups went only after a success, so a full target stayed full.
#[test]
fn f38_a_full_bucket_is_freed() {
    plain_and_encrypted(|is_encrypted| {
        for is_continuous in [false, true] {
            let mut case = Case::new(3, is_encrypted);
            for _ in 0..4 {
                case.store.backup_with(URL, &case.options).unwrap();
                case.write(40);
                case.compact();
            }
            let stored = case.service.bucket().stored_bytes();
            case.service.bucket().faults.quota_bytes = Some(stored + 8_000);
            assert_eq!(case.store.backup_with(URL, &case.options).unwrap_err().kind(), ErrorKind::DiskFull);
            case.options = case.options.keep(1);
            if is_continuous {
                case.follow().stop().unwrap();
            } else {
                assert_eq!(case.store.backup_with(URL, &case.options).unwrap().removed, 4);
            }
            case.assert_restores("after the removal");
        }
    });
}

/// A backup with a wrong key ran for ever, and one on a service without conditional puts reported success.
#[test]
fn f38_a_bucket_that_cannot_work_fails_the_start() {
    plain_and_encrypted(|is_encrypted| {
        let case = Case::new(4, is_encrypted);
        for (faults, words) in [
            (Faults { requests_left: Some(0), ..Faults::default() }, "AccessDenied"),
            (Faults { refused_puts: Some(""), ..Faults::default() }, "AccessDenied"),
            (Faults { is_missing: true, ..Faults::default() }, "NoSuchBucket"),
            (Faults { ignores_conditions: true, ..Faults::default() }, "If-None-Match"),
        ] {
            case.service.bucket().faults = faults;
            let single = case.store.backup_with(URL, &case.options).unwrap_err();
            let continuous = case.store.backup_continuously(URL, &case.options).unwrap_err();
            for error in [single, continuous] {
                assert!(error.to_string().contains(words), "{error}");
            }
        }
    });
}

/// Such backups copied a damaged table, and shared a damaged copy, without a look at either.
#[test]
fn f38_the_backup_of_a_bucket_is_verified_before_it_replaces_another() {
    plain_and_encrypted(|is_encrypted| {
        let dir = TempDir::new().unwrap();
        let options = with_key(&Options::new(), is_encrypted);
        let url = |name: &str| format!("file://{}/{name}", dir.path().display());
        let longest = |folder| {
            let files = fs::read_dir(dir.path().join(folder)).unwrap().map(|file| file.unwrap().path());
            files.max_by_key(|path| path.metadata().unwrap().len()).unwrap()
        };
        let change = |path| {
            let mut bytes = fs::read(&path).unwrap();
            bytes[20_000] ^= 1;
            fs::write(path, bytes).unwrap();
        };
        let write = |key: &str, length| {
            let store = Store::open_with(url("live"), &options).unwrap();
            store.put(key, Random::new(5).bytes(length)).unwrap();
            store.close().unwrap();
            Store::open_with(url("live"), &options.clone().read_only(true)).unwrap()
        };
        let backups = Backups::at(url("saved")).options(options.clone());
        let is_sound = || backups.verify().unwrap().iter().all(|check| check.damage.is_empty());
        let keep_one = BackupOptions::new().keep(1);
        let store = write("first", 100_000);
        store.backup_with(url("saved"), &keep_one).unwrap();
        for is_lost in [true, false] {
            let chunk = longest("saved/chunks");
            if is_lost {
                fs::remove_file(chunk).unwrap()
            } else {
                change(chunk)
            }
            assert!(!is_sound());
            store.backup_with(url("saved"), &keep_one).unwrap();
            assert!(is_sound());
        }
        let store = write("second", 300_000);
        change(longest("live/compacted"));
        assert_eq!(store.backup_with(url("saved"), &keep_one).unwrap_err().kind(), ErrorKind::Damaged);
        assert!(
            Store::restore_with(url("saved"), url("restored"), &options)
                .unwrap()
                .contains_key("first")
                .unwrap()
        );
    });
}

#[test]
fn f38_a_continuous_backup_puts_its_key_object_back() {
    const OBJECT: &str = "backups/keys/000000000001";
    let mut case = Case::new(5, true);
    let backup = case.follow();
    for is_lost in [true, false] {
        case.write(5);
        backup.flush().unwrap();
        case.service.bucket().objects.remove(OBJECT).unwrap();
        if !is_lost {
            case.service.bucket().put(OBJECT, b"damaged".to_vec());
        }
        assert_eq!(case.backups().list().unwrap_err().kind(), ErrorKind::Damaged);
        backup.flush().unwrap();
        assert!(backup.status().last_warning.unwrap().to_string().contains("key object"));
        case.assert_restores("after the loss of the key object");
    }
}

#[test]
fn a_standby_does_not_fill_an_emptied_target_under_a_replaced_key() {
    let mut case = Case::new(6, true);
    case.write(5);
    let leads = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&leads);
    // With this age, a check is due in every round.
    case.options = case.options.keep_for(Duration::from_nanos(1));
    case.options = case.options.only_while(move || seen.load(Ordering::Relaxed));
    let standby = case.follow();

    let new_key = EncryptionKey::from_bytes(&[2; 32]);
    with_key(&case.service.options, true).change_encryption_key(URL, &new_key).unwrap();
    standby.flush().unwrap();
    assert_eq!(standby.status().failures, 0);

    case.service.bucket().objects.clear();
    leads.store(true, Ordering::Relaxed);
    assert!(standby.flush().unwrap_err().to_string().contains("the new key"));
    assert!(case.service.bucket().objects.is_empty());
}

/// A node that lost the leadership during a round counted the cancelled round as a failure.
#[test]
fn a_round_that_a_change_of_leader_cancels_is_no_failure() {
    let mut case = Case::new(7, false);
    case.write(5);
    let questions_as_leader = Arc::new(std::sync::atomic::AtomicI64::new(i64::MAX));
    let left = Arc::clone(&questions_as_leader);
    case.options = case.options.only_while(move || left.fetch_sub(1, Ordering::Relaxed) > 0);
    let backup = case.follow();
    backup.flush().unwrap();
    case.write(5);
    // The node still leads at the beginning of the round.
    questions_as_leader.store(1, Ordering::Relaxed);
    backup.flush().unwrap();
    assert_eq!(backup.status().failures, 0);
    assert_eq!(backup.status().sequence, None, "the node stands by");
}
