//! Tests the stored list of standbys.

use llm_config_domain::{
    BootstrapCluster, Command, IntendedMembership, MemoryStore, Operation, Reader as _, RemoveNode,
    UpdateMembership,
};

const MEMBERSHIP_KEY: [u8; 1] = [0x2d];

#[test]
fn only_standbys_need_format_8() {
    let mut store = MemoryStore::default();
    // Returns the command's format, the record's format, and the standbys.
    let mut run = |operation| {
        let command = Command::new("system", operation);
        store.apply(1, &command).unwrap().0.result.unwrap();
        let record_format = store.get(&MEMBERSHIP_KEY).unwrap().map(|record| record[0]);
        (command.format(), record_format, IntendedMembership::load(&store).unwrap().standbys)
    };
    let none = UpdateMembership::default();
    let update = Operation::UpdateMembership;
    let mark = |id| update(UpdateMembership { mark_standby: Some(id), ..none });
    let remove = |id| Operation::RemoveNode(RemoveNode { id });
    run(Operation::BootstrapCluster(BootstrapCluster { cluster_id: "c".into(), history_limit: 3 }));
    run(Operation::Upgrade(7));
    assert_eq!(run(remove(9)), (1, None, vec![]));
    let resize = UpdateMembership { target_voters: Some(3), ..none };
    assert_eq!(run(update(resize)), (7, Some(7), vec![]));

    run(Operation::Upgrade(8));
    run(mark(4));
    run(mark(5));
    assert_eq!(run(mark(5)), (8, Some(8), vec![4, 5]));
    assert_eq!(run(remove(4)), (1, Some(8), vec![5]));
    let unmark = UpdateMembership { unmark_standby: Some(5), ..none };
    assert_eq!(run(update(unmark)), (8, Some(7), vec![]));
}
