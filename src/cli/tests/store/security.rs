//! A fake security service: one valid token, and a different answer for each call.

use std::sync::{Arc, Mutex};

use llm_config_client::v1;
use llm_config_client::v1::security_service_server::SecurityService;
use llm_config_client::v1::verify_audit_response::Verdict;
use tonic::{Request, Response, Status};

use super::{answers, found, not_found, refusal};

/// The one token.
pub(crate) const TOKEN: &str = "lcm_good";
/// The text of a token that is made.
pub(crate) const MADE: &str = "lcm_abc_text";

#[derive(Debug, Clone, Default)]
pub(crate) struct Security {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    tokens: Vec<v1::Token>,
    roles: Vec<v1::Role>,
    retention: v1::AuditRetention,
    broken: bool,
    lifted: Vec<String>,
    rotated: Vec<v1::RotateKeysRequest>,
}

impl Security {
    pub(crate) fn break_chain(&self) {
        self.state.lock().unwrap().broken = true;
    }

    pub(crate) fn lifted(&self) -> Vec<String> {
        self.state.lock().unwrap().lifted.clone()
    }

    pub(crate) fn rotated(&self) -> Vec<v1::RotateKeysRequest> {
        self.state.lock().unwrap().rotated.clone()
    }
}

fn record(sequence: u64) -> v1::AuditRecord {
    v1::AuditRecord {
        sequence,
        r#type: "config.set".into(),
        actor: "ann".into(),
        hash: vec![0xab; 32].into(),
        ..Default::default()
    }
}

#[tonic::async_trait]
impl SecurityService for Security {
    async fn who_am_i(
        &self,
        request: Request<v1::WhoAmIRequest>,
    ) -> Result<Response<v1::WhoAmIResponse>, Status> {
        let authorization =
            request.metadata().get("authorization").map(|shown| shown.to_str().unwrap());
        if authorization != Some(format!("Bearer {TOKEN}").as_str()) {
            return Err(refusal(tonic::Code::Unauthenticated, "UNAUTHENTICATED"));
        }
        let grant = v1::Grant { actions: vec!["read".into()], ..Default::default() };
        found(v1::WhoAmIResponse {
            name: "ann".into(),
            method: "token".into(),
            grants: vec![grant],
            ..Default::default()
        })
    }

    answers! { this;
        create_token(create: CreateTokenRequest) -> CreateTokenResponse {
            let certificate = create.certificate.unwrap_or_default();
            let token = if certificate.is_empty() { MADE } else { "" }.to_owned();
            let info = v1::Token {
                id: "abc".into(),
                name: create.name,
                prefix: if token.is_empty() { String::new() } else { "lcm_abc".into() },
                certificate,
                roles: create.roles,
                namespaces: create.namespaces,
                environments: create.environments,
                ..Default::default()
            };
            this.state.lock().unwrap().tokens.push(info.clone());
            Ok(v1::CreateTokenResponse { info: Some(info), token })
        }

        /// As a node of an earlier release.
        create_subject_token(_: CreateSubjectTokenRequest) -> CreateTokenResponse {
            let mut status = Status::unimplemented("");
            status.metadata_mut().insert("x-request-id", "1".parse().unwrap());
            Err(status)
        }

        list_tokens(_: ListTokensRequest) -> ListTokensResponse {
            Ok(v1::ListTokensResponse { items: this.state.lock().unwrap().tokens.clone() })
        }

        revoke_token(request: RevokeTokenRequest) -> RevokeTokenResponse {
            let id = request.id;
            let mut state = this.state.lock().unwrap();
            let before = state.tokens.len();
            state.tokens.retain(|token| token.id != id);
            if state.tokens.len() == before {
                Err(not_found())
            } else {
                Ok(v1::RevokeTokenResponse {})
            }
        }

        put_role(request: PutRoleRequest) -> PutRoleResponse {
            let role = request.role.unwrap();
            let mut state = this.state.lock().unwrap();
            state.roles.retain(|known| known.name != role.name);
            state.roles.push(role.clone());
            Ok(v1::PutRoleResponse { role: Some(role) })
        }

        get_role(request: GetRoleRequest) -> GetRoleResponse {
            let name = request.name;
            let state = this.state.lock().unwrap();
            let role = state.roles.iter().find(|role| role.name == name).cloned();
            Ok(v1::GetRoleResponse { role: Some(role.ok_or_else(not_found)?) })
        }

        list_roles(_: ListRolesRequest) -> ListRolesResponse {
            Ok(v1::ListRolesResponse { items: this.state.lock().unwrap().roles.clone() })
        }

        delete_role(request: DeleteRoleRequest) -> DeleteRoleResponse {
            let name = request.name;
            this.state.lock().unwrap().roles.retain(|role| role.name != name);
            Ok(v1::DeleteRoleResponse {})
        }

        list_bans(_: ListBansRequest) -> ListBansResponse {
            let ban = v1::Ban { ip: "192.0.2.1".into(), strikes: 2, ..Default::default() };
            Ok(v1::ListBansResponse { items: vec![ban] })
        }

        lift_ban(request: LiftBanRequest) -> LiftBanResponse {
            this.state.lock().unwrap().lifted.push(request.ip);
            Ok(v1::LiftBanResponse {})
        }

        /// Three records on three pages, the second of which is empty.
        list_audit(list: ListAuditRequest) -> ListAuditResponse {
            let (mut items, next) = match list.cursor.as_str() {
                "" => (vec![record(3), record(2)], "a"),
                "a" => (Vec::new(), "b"),
                _ => (vec![record(1)], ""),
            };
            if list.r#type == "none" {
                items.clear();
            }
            Ok(v1::ListAuditResponse { items, next_cursor: next.to_owned(), revision: 9 })
        }

        verify_audit(_: VerifyAuditRequest) -> VerifyAuditResponse {
            let verdict = if this.state.lock().unwrap().broken {
                Verdict::Broken(v1::AuditBreak { sequence: 2, reason: "it was altered".into() })
            } else {
                Verdict::Whole(v1::AuditChain {
                    first_sequence: 1,
                    last_sequence: 3,
                    head: vec![0xab; 32].into(),
                })
            };
            Ok(v1::VerifyAuditResponse { node_id: 1, revision: 9, verdict: Some(verdict) })
        }

        get_audit_retention(_: GetAuditRetentionRequest) -> GetAuditRetentionResponse {
            let retention = Some(this.state.lock().unwrap().retention);
            Ok(v1::GetAuditRetentionResponse { retention })
        }

        set_audit_retention(request: SetAuditRetentionRequest) -> SetAuditRetentionResponse {
            let retention = request.retention.unwrap();
            this.state.lock().unwrap().retention = retention;
            Ok(v1::SetAuditRetentionResponse { retention: Some(retention) })
        }

        list_keys(_: ListKeysRequest) -> ListKeysResponse {
            let key = v1::DataKey { namespace: "team".into(), version: 3, ..Default::default() };
            Ok(v1::ListKeysResponse {
                node_id: 1,
                master_keys: vec!["m-1".into()],
                data_keys: vec![key],
                revision: 9,
            })
        }

        rotate_keys(request: RotateKeysRequest) -> RotateKeysResponse {
            this.state.lock().unwrap().rotated.push(request);
            Ok(v1::RotateKeysResponse { keys: 1 })
        }
    }
}
