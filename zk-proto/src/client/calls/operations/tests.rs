use super::*;

#[test]
fn combining_create_modes_is_commutative() {
    use CreateMode::*;
    struct Case {
        mode: CreateMode,
        with: CreateMode,
        both: Option<CreateMode>,
    }
    let table = [
        Case { mode: Persistent, with: Ephemeral, both: Some(Ephemeral) },
        Case { mode: Ephemeral, with: PersistentSequential, both: Some(EphemeralSequential) },
        Case { mode: PersistentWithTtl, with: PersistentSequential, both: Some(PersistentSequentialWithTtl) },
        Case { mode: EphemeralSequential, with: PersistentSequential, both: Some(EphemeralSequential) },
        Case { mode: PersistentSequentialWithTtl, with: PersistentWithTtl, both: Some(PersistentSequentialWithTtl) },
        Case { mode: Container, with: PersistentSequential, both: None },
        Case { mode: Container, with: Ephemeral, both: None },
        Case { mode: Container, with: PersistentWithTtl, both: None },
        Case { mode: Ephemeral, with: PersistentWithTtl, both: None },
    ];

    for Case { mode, with, both } in table {
        assert_eq!(combined(mode, with), both, "{mode} and {with}");
        assert_eq!(combined(with, mode), both, "{with} and {mode}");
    }
}
