//! Verification of cached code.

use std::fs::{self, Permissions};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use wasm::{Cache, CompileLimits, Digest};

use crate::support::{TestEnv, exe, fixture};

/// Returns a guest's digest and its compiled file in the cache.
fn compiled(env: &TestEnv, name: &str) -> (Digest, PathBuf) {
    let digest = Digest::of(&fs::read(fixture(name)).unwrap());
    env.compiled(name);
    let dir = env.dir.path().join("cache");
    let prefix = format!("{digest:x}");
    let mut paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let path = paths
        .find(|path| path.extension().is_some_and(|end| end == "cwasm") && path.to_string_lossy().contains(&prefix));
    (digest, path.unwrap())
}

/// Opens the cache again, as after a restart.
fn reopened(env: &TestEnv) -> Cache {
    Cache::open(&env.dir.path().join("cache")).unwrap()
}

fn overwrite(path: &Path, bytes: &[u8]) {
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
    fs::write(path, bytes).unwrap();
}

pub(crate) fn compiled_code_survives_restart() {
    let env = TestEnv::new();
    let (digest, path) = compiled(&env, "trap.wasm");
    let mut bytes = Vec::new();
    reopened(&env).get(digest).unwrap().read_to_end(&mut bytes).unwrap();
    assert_eq!(bytes, fs::read(&path).unwrap());
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o444);
}

pub(crate) fn modified_code_is_compiled_again() {
    let env = TestEnv::new();
    let (digest, path) = compiled(&env, "trap.wasm");
    let original = fs::read(&path).unwrap();
    for position in [0, original.len() / 2, original.len() - 1] {
        let mut changed = original.clone();
        changed[position] ^= 1;
        overwrite(&path, &changed);
        let cache = reopened(&env);
        assert!(cache.get(digest).is_none(), "a flipped bit at {position} was accepted");
        cache.get_or_compile(&exe(), &fixture("trap.wasm"), digest, CompileLimits::default()).unwrap();
        assert_eq!(fs::read(&path).unwrap(), original);
    }
}

pub(crate) fn code_of_another_artifact_or_node_is_rejected() {
    let env = TestEnv::new();
    let (digest, path) = compiled(&env, "trap.wasm");
    let (_, other) = compiled(&env, "grow.wasm");
    overwrite(&path, &fs::read(&other).unwrap());
    overwrite(&path.with_extension("mac"), &fs::read(other.with_extension("mac")).unwrap());
    assert!(reopened(&env).get(digest).is_none(), "another artifact's code was accepted");

    let (digest, path) = compiled(&env, "spin.wasm");
    let other_node = TestEnv::new();
    for file in [path.clone(), path.with_extension("mac")] {
        fs::copy(&file, other_node.dir.path().join("cache").join(file.file_name().unwrap())).unwrap();
    }
    assert!(other_node.cache.get(digest).is_none(), "another node's code was accepted");
}

pub(crate) fn key_is_private_and_persistent() {
    let env = TestEnv::new();
    let dir = env.dir.path().join("cache");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&dir), 0o700);
    assert_eq!(mode(&dir.join("key")), 0o600);
    let key = fs::read(dir.join("key")).unwrap();
    assert_eq!(key.len(), 32);
    drop(reopened(&env));
    assert_eq!(fs::read(dir.join("key")).unwrap(), key, "a restart keeps the key");
    fs::write(dir.join("key"), b"short").unwrap();
    let error = Cache::open(&dir).unwrap_err().to_string();
    assert!(error.contains("is not a key"), "{error}");
}

pub(crate) fn retain_removes_unused_code() {
    let env = TestEnv::new();
    let (used, path) = compiled(&env, "trap.wasm");
    let (unused, unused_path) = compiled(&env, "grow.wasm");
    let dir = env.dir.path().join("cache");
    let name = path.file_name().unwrap().to_string_lossy().into_owned();
    let (digest, _) = name.split_once('-').unwrap();
    // Files of an earlier release, of a process that has ended, and of this process.
    let earlier = format!("{digest}-{}", "0".repeat(32));
    let unfinished = env.cache.scratch();
    for file in [
        dir.join(format!("{earlier}.cwasm")),
        dir.join(format!("{earlier}.mac")),
        dir.join("scratch-0-7"),
        unfinished.clone(),
    ] {
        fs::write(file, "12345").unwrap();
    }
    let size = |path: &Path| fs::metadata(path).unwrap().len();
    let unused_size = 15 + size(&unused_path) + size(&unused_path.with_extension("mac"));
    assert_eq!(env.cache.retain(&[used].into()).unwrap(), unused_size);
    let mut remaining: Vec<PathBuf> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    remaining.sort();
    let mut expected = vec![path.clone(), path.with_extension("mac"), dir.join("key"), unfinished];
    expected.sort();
    assert_eq!(remaining, expected);
    assert!(env.cache.contains(used) && env.cache.get(used).is_some());
    assert!(!env.cache.contains(unused) && env.cache.get(unused).is_none());
}

/// Compiles a version of a program with two functions, and returns its code.
fn recompiled(env: &TestEnv, result: u32) -> Vec<u8> {
    // An export would need a trampoline. Cranelift 0.135 leaves a trampoline's exception table in its context, where it
    // becomes part of the next function's cache key. Which function is next depends on the timing of the threads.
    let path = env.artifact(&format!(
        "(module (func (result i32) (i32.const 0x11223344)) (func (result i32) (i32.const {result})))"
    ));
    let digest = Digest::of(&fs::read(&path).unwrap());
    let mut file = reopened(env).get_or_recompile(&exe(), &path, digest, CompileLimits::default(), "app").unwrap();
    let mut code = Vec::new();
    file.read_to_end(&mut code).unwrap();
    code
}

pub(crate) fn the_next_version_reuses_only_authentic_functions() {
    let env = TestEnv::new();
    recompiled(&env, 1);
    assert!(recompiled(&env, 2) == recompiled(&TestEnv::new(), 2), "reuse changed the code");

    // A marker in the stored functions shows whether they reach the code.
    let (constant, marker) = (0x1122_3344_u32.to_le_bytes(), 0x5566_7788_u32.to_le_bytes());
    let find = |bytes: &[u8], wanted: [u8; 4]| bytes.windows(4).position(|window| window == wanted);
    let key = Digest::of(b"functions of app");
    let path = env.dir.path().join(format!("cache/{key:x}-{}.cwasm", env.cache.fingerprint()));
    let mut marked = fs::read(&path).unwrap();
    let at = find(&marked, constant).unwrap();
    marked[at..at + 4].copy_from_slice(&marker);

    overwrite(&path, &marked);
    assert_eq!(find(&recompiled(&env, 3), marker), None, "modified functions were used");

    let authentic = env.cache.scratch();
    fs::write(&authentic, &marked).unwrap();
    env.cache.insert(key, &authentic).unwrap();
    assert!(find(&recompiled(&env, 4), marker).is_some(), "the functions were compiled again");
}

pub(crate) fn shrinking_removes_the_oldest_code() {
    let env = TestEnv::new();
    let [(new, new_path), (old, old_path)] = ["trap.wasm", "grow.wasm"].map(|name| compiled(&env, name));
    fs::File::open(&old_path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    let total = fs::metadata(new_path).unwrap().len() + fs::metadata(old_path).unwrap().len();

    assert_eq!(env.cache.shrink_to(total).unwrap(), 0);
    env.cache.shrink_to(total - 1).unwrap();
    assert_eq!([new, old].map(|digest| env.cache.get(digest).is_some()), [true, false]);
}

/// Returns a pre-initialized command that succeeds if its memory has `expected` at an offset, and `stored` there.
fn snapshot(pages: u32, stored: u8, expected: u8) -> Vec<u8> {
    let (padding, offset) = ("x".repeat(1 << 20), (pages << 16) - 1);
    wat::parse_str(format!(
        r#"(component
            (core module $program
                (memory (export "memory") {pages})
                (data (i32.const 100) "{padding}")
                (data (i32.const 0) "\{expected:02x}")
                (data (i32.const 4) "\{:02x}\{:02x}\{:02x}")
                (data (i32.const {offset}) "\{stored:02x}")
                (func (export "wizer.resume"))
                (func (export "run") (result i32)
                    (i32.or
                        (i32.ne (i32.load8_u (i32.const 0)) (i32.load8_u (i32.load (i32.const 4))))
                        (i32.ne (i32.load (i32.const 8)) (i32.const 0)))))
            (core instance $program (instantiate $program))
            (func $run (result (result)) (canon lift (core func $program "run")))
            (instance $cli (export "run" (func $run)))
            (export "wasi:cli/run@0.2.0" (instance $cli)))"#,
        offset & 255,
        (offset >> 8) & 255,
        offset >> 16,
    ))
    .unwrap()
}

pub(crate) fn snapshots_share_their_code_and_keep_their_own_memories() {
    let env = TestEnv::new();
    let (path, directory) = (env.dir.path().join("snapshot.wasm"), env.dir.path().join("cache"));
    let files = |extension: &str| {
        let paths = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|it| it == extension)).count()
    };

    let mut digests = Vec::new();
    for (pages, stored, expected, code) in [(20, 1, 1, 0), (20, 2, 2, 0), (31, 3, 3, 0), (31, 3, 4, 1)] {
        let bytes = snapshot(pages, stored, expected);
        fs::write(&path, &bytes).unwrap();
        let digest = *digests.push_mut(Digest::of(&bytes));
        let compiled = env.cache.get_or_compile(&exe(), &path, digest, CompileLimits::default()).unwrap();
        assert_eq!(files("cwasm"), digests.len() + 1, "all have one template");

        let artifact = wasm::inspect(&bytes).unwrap();
        let spec = wasm::WorkerSpec::without_grants(artifact.form, artifact.entry, "snapshot");
        assert_eq!(crate::worker::Worker::start(&spec, compiled).wait_exit().exit.code, code, "{pages} pages");
    }

    env.cache.retain(&[digests[0]].into()).unwrap();
    assert_eq!((files("cwasm"), files("template")), (2, 1));
    env.cache.retain(&[].into()).unwrap();
    assert_eq!((files("cwasm"), files("template")), (0, 0));
}
