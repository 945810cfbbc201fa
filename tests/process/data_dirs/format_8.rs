//! Commands that create the record types introduced in command format 8, and a test that reads them.

use std::path::Path;

use llm_config_domain::access_history::{self, Previous};
use llm_config_domain::identity::{
    Binding, BindingKind, IdentityOperation, Profile, UserId, creators,
};
use llm_config_domain::{
    AuditEvent, AuditKind, Authorization, Basis, Command, Credential, IntendedMembership,
    Operation, Origin, Scope, Token, UpdateMembership, ValueOrigin, query,
};

use super::format_6::ISSUER;
use super::{FIXTURES, address, copy_dir, set, start_replica, token};

/// The request that reads the new audit event types.
pub const PATHS: [&str; 1] = ["/api/v1/audit?actor=eve&order=oldest&limit=2"];
const ORIGINS: [(&str, ValueOrigin); 2] =
    [("from-staging", ValueOrigin::Promotion), ("undone", ValueOrigin::Undo)];
const STANDBY: u64 = 4;

fn creator() -> UserId {
    UserId { issuer: ISSUER.into(), subject: "u-3".into() }
}

fn admin_binding(group: &str) -> Binding {
    Binding {
        name: "admins".into(),
        issuer: ISSUER.into(),
        kind: BindingKind::Group,
        subject: group.into(),
        claims: [].into(),
        user_name: String::new(),
        roles: vec!["admin".into()],
        scope: Scope::default(),
        expires_at_ms: 0,
        created_at_ms: 0,
        created_by: String::new(),
    }
}

fn event(kind: AuditKind) -> AuditEvent {
    AuditEvent {
        kind,
        actor: "eve".into(),
        principal: String::new(),
        source: String::new(),
        request_id: String::new(),
        node: 1,
        targets: Vec::new(),
        comment: String::new(),
        detail: String::new(),
    }
}

pub fn commands() -> Vec<Command> {
    let command = |operation, origin| Command::new("test", operation).from_origin(origin);
    let standby = UpdateMembership { mark_standby: Some(STANDBY), ..UpdateMembership::default() };
    let operations = [
        Operation::UpdateMembership(standby),
        Operation::Identity(IdentityOperation::CreateBinding(admin_binding("Operations"))),
        Operation::Identity(IdentityOperation::PutBinding(admin_binding("Platform Team"))),
        Operation::CreateToken(Token { credential: Credential::Hash([10; 32]), ..token("old") }),
        Operation::RevokeToken("old".into()),
        Operation::Record(vec![event(AuditKind::ClusterRestore), event(AuditKind::SecretCompare)]),
    ];
    let mut commands = Vec::from(operations.map(|operation| command(operation, Origin::default())));

    let user = Profile {
        id: creator(),
        name: "cy@example.com".into(),
        groups: vec!["Platform Team".into()],
        ..Profile::default()
    };
    let authority = Some(Authorization { user: Some(user.into()), ..Authorization::default() });
    let job = Token { credential: Credential::Hash([11; 32]), ..token("job") };
    commands.push(command(Operation::CreateToken(job), Origin { authority, ..Origin::default() }));

    for (key, origin) in ORIGINS {
        let basis = Some(Box::new(Basis::default().with_origin(origin)));
        commands.push(command(set(key, "1"), Origin { basis, ..Origin::default() }));
    }
    commands
}

/// No API response contains these records, so the fixture's recorded responses don't cover them.
#[tokio::test(flavor = "multi_thread")]
async fn fixture_keeps_its_internal_records() {
    let directory = tempfile::tempdir().unwrap();
    copy_dir(&Path::new(FIXTURES).join("format-8/data"), directory.path());
    let replica = start_replica(directory.path()).await;
    {
        let view = replica.view();
        assert_eq!(IntendedMembership::load(&view).unwrap().standbys, [STANDBY]);
        assert_eq!(creators::of_token(&view, "job").unwrap(), Some(creator()));
        for (key, origin) in ORIGINS {
            assert_eq!(query::get(&view, &address(key)).unwrap().unwrap().origin, origin);
        }
        let (_, newest) = access_history::events_after(&view, 0).unwrap().pop().unwrap();
        assert!(matches!(newest.previous, Previous::Token(token) if token.id == "old"));
    }
    replica.shutdown().await;
}
