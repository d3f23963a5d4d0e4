//! Tests [`Paths`], which stores each watched path once and identifies it by a `PathKey`.
//!
//! All paths are packed into one string, `text`, where a forgotten path leaves a *hole*. Once holes
//! take up more than half of it (and over 4 KiB), the remaining paths are copied to a new string.

use alloc::format;

use super::*;

fn add(paths: &mut Paths, path: &str) -> PathKey {
    let lookup = paths.locate(path);
    paths.add(lookup, path)
}

fn count_by_iterating(paths: &Paths) -> usize {
    let mut count = 0;
    let mut cursor = 0;
    while let Some((_key, next_cursor)) = paths.next(cursor) {
        count += 1;
        cursor = next_cursor;
    }
    count
}

#[test]
fn a_path_is_found_until_it_is_forgotten() {
    let mut paths = Paths::new(HashKey::new([1, 2]));
    // The names vary in length and have multi-byte characters, to expose wrong offsets.
    let names: Vec<String> = (0..3_000).map(|number| format!("/{}/{number}", "ä".repeat(number % 7))).collect();
    let keys: Vec<PathKey> = names.iter().map(|name| add(&mut paths, name)).collect();
    assert_eq!(add(&mut paths, &names[7]), keys[7], "a known path must keep its key");

    // Forgetting two thirds of the paths is enough to trigger a copy.
    let is_kept = |number: usize| number % 3 == 0;
    for (number, key) in keys.iter().enumerate() {
        if !is_kept(number) {
            paths.forget(*key);
        }
    }
    let late = add(&mut paths, "/late");

    assert_eq!((paths.find("/late"), paths.text(late)), (Some(late), "/late"));
    for (number, name) in names.iter().enumerate() {
        assert_eq!(paths.find(name), is_kept(number).then_some(keys[number]), "{name}");
    }
    // A third of the 3,000 paths remain, plus "/late".
    assert_eq!(count_by_iterating(&paths), 1_001);
    assert!(paths.text.len() < names.concat().len(), "the copy must shorten the text");
}

#[test]
fn the_memory_of_many_forgotten_paths_is_released() {
    let mut paths = Paths::new(HashKey::new([1, 2]));
    let names = (0..5_000).map(|number| format!("/{number}"));
    let keys: Vec<PathKey> = names.map(|name| add(&mut paths, &name)).collect();

    keys.into_iter().for_each(|key| paths.forget(key));

    assert_eq!((paths.records.capacity(), paths.text.capacity()), (0, 0));
    assert_eq!(paths.find("/1"), None);
}

#[test]
fn forgetting_all_paths_copies_no_more_than_their_length() {
    let mut paths = Paths::new(HashKey::new([1, 2]));
    let names = (0..5_000).map(|number| format!("/{number:020}"));
    let keys: Vec<PathKey> = names.map(|name| add(&mut paths, &name)).collect();
    let length = paths.text.len();

    let mut copied = 0;
    for key in keys {
        paths.forget(key);
        // Each `forget` leaves a hole. So if there is none now, this call has copied the remaining
        // paths to a new string.
        if paths.hole_bytes == 0 {
            copied += paths.text.len();
        }
    }

    // A copy happens only when more than half of the text is holes, so each copy is less than half
    // as long as the text that it replaces. All copies together are therefore shorter than the
    // original: 1/2 + 1/4 + … < 1. The lower bound checks that a copy has happened at all.
    assert!((1..=length).contains(&copied), "{copied} of {length} bytes");
}
