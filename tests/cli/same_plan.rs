//! Makes each kind of change through the CLI, HTTP, gRPC and the console, and compares their notices
//! and results.

use llm_config_client::v1::plan_request::{self, Intent};
use llm_config_client::{Client, v1};
use llm_config_tests::{Reply, http_with};
use serde_json::{Value, json};

use super::harness::Cli;

#[derive(Debug, Clone, Copy)]
enum Change {
    Set,
    Delete,
    Import,
    Promote,
    Rollback,
    Revert,
    RevertTo,
    StartRollout,
}

/// The commands that give the namespace `NS` its history, separated by semicolons.
const HOTFIX: &str = "set NS k 9 -e staging; set NS k 1 -e prod; policy set NS -e prod; \
    set NS k 2 -e prod --bypass outage; policy delete NS -e prod --bypass done";
const OVERRIDE: &str = "set NS k 5 -e prod; set NS k 1; set NS k 2";
const CANARY: &str = "set NS k 1; set NS k 2 -e staging; rollout start NS k 2 -e prod; \
    rollout promote NS k -e prod; set NS k 9 -e staging";
const TRIED_AND_UNDONE: &str =
    "set NS k 9 -e staging; set NS k 2 -e prod; set NS k 2 -e staging; rollback NS k -e staging";
const WITHDRAWN: &str = "set NS k 1 -e staging; promote NS --from staging --to prod; \
    set NS k 9 -e staging; promote NS --from staging --to prod --accept-routine; \
    rollback NS k -e prod";
const TYPO: &str = r#"set NS k {"messages":[{"role":"user","content":"Hi"}]};
    set NS k {"messages":[{"role":"user","content":"{{first+name}}"}]} -e staging"#;

/// A history, a change and its environment, and the kinds and topics of the expected notices.
const CASES: [(&str, Change, &str, &str); 20] = [
    (HOTFIX, Change::Promote, "production", "conflict override"),
    (HOTFIX, Change::Set, "production", "warning override"),
    (HOTFIX, Change::Delete, "production", "warning override"),
    (HOTFIX, Change::Import, "production", "warning override"),
    (HOTFIX, Change::Rollback, "production", "warning override"),
    (HOTFIX, Change::Revert, "production", "warning override"),
    (HOTFIX, Change::RevertTo, "production", "warning override"),
    (HOTFIX, Change::StartRollout, "production", "warning override"),
    (OVERRIDE, Change::Set, "base", "warning hidden"),
    (OVERRIDE, Change::Delete, "base", "warning hidden"),
    (OVERRIDE, Change::Import, "base", "warning hidden"),
    (OVERRIDE, Change::Rollback, "base", "warning hidden"),
    (OVERRIDE, Change::Revert, "base", "warning hidden"),
    (OVERRIDE, Change::StartRollout, "base", "warning hidden"),
    (CANARY, Change::Promote, "production", ""),
    (CANARY, Change::Set, "production", ""),
    (TRIED_AND_UNDONE, Change::Promote, "production", "conflict override"),
    (WITHDRAWN, Change::Promote, "production", "conflict withdrawn"),
    (WITHDRAWN, Change::Set, "production", "warning withdrawn"),
    (TYPO, Change::Promote, "production", "conflict prompt"),
];

/// A change to the key `k` in a namespace of its own. A new value is always 9.
struct Request<'c> {
    cli: &'c Cli,
    change: Change,
    namespace: String,
    environment: &'static str,
    /// The entry's latest version, and the revision that wrote it.
    version: u64,
    revision: u64,
}

/// The kind and message of each notice that an interface showed, and whether it made the change.
type Outcome = (Vec<String>, bool);
type Interface = fn(&Request<'_>) -> Outcome;

impl<'c> Request<'c> {
    fn new(cli: &'c Cli, namespace: String, case: (&str, Change, &'static str, &str)) -> Self {
        let (history, change, environment, _) = case;
        for line in history.split(';') {
            cli.ok(&line.replace("NS", &namespace));
        }
        let path = format!("/api/v1/configs/{namespace}/k?env={environment}");
        let entry = cli.cluster.nodes[0].get(&path).unwrap().json();
        let [version, revision] =
            ["version", "revision"].map(|field| entry[field].as_u64().unwrap_or(0));
        Self { cli, change, namespace, environment, version, revision }
    }

    fn send(&self, method: &str, path: &str, body: Option<&str>) -> Reply {
        let address = self.cli.cluster.nodes[0].ports.http;
        let origin = format!("origin: http://{address}");
        http_with(address, method, path, &[&origin], body).unwrap()
    }

    fn served(&self) -> Value {
        let Self { namespace, environment, .. } = self;
        self.cli.json(&format!("resolve {namespace} -e {environment}"))["values"].take()
    }

    fn intent(&self) -> Value {
        let Self { namespace, environment, revision, .. } = self;
        let target = |mut fields: Value| {
            fields["namespace"] = json!(namespace);
            fields["env"] = json!(environment);
            fields
        };
        let set = target(json!({"op": "set", "key": "k", "value": 9}));
        match self.change {
            Change::Set => json!({"write": {"operations": [set]}}),
            Change::Import => json!({"write": {"operations": [set], "import": {}}}),
            Change::Delete => {
                json!({"write": {"operations": [target(json!({"op": "delete", "key": "k"}))]}})
            }
            Change::Promote => {
                json!({"promote": {"namespace": namespace, "from": "staging", "to": environment, "accept_routine": true}})
            }
            Change::Rollback => json!({"rollback": target(json!({"key": "k", "previous": true}))}),
            Change::Revert => json!({"revert": {"revision": revision}}),
            Change::RevertTo => json!({"revert_to": target(json!({"revision": revision - 1}))}),
            Change::StartRollout => {
                json!({"start_rollout": target(json!({"key": "k", "request": {"value": 9}}))})
            }
        }
    }

    fn plan(&self) -> Value {
        self.send("POST", "/api/v1/plan", Some(&self.intent().to_string())).json()
    }

    fn through_http(&self) -> Outcome {
        let Self { namespace, environment, .. } = self;
        let shown = notices(&self.plan());
        let (path, body) = match self.change {
            Change::StartRollout => {
                (format!("rollouts/{namespace}/k/start?env={environment}"), json!({"value": 9}))
            }
            _ => ("plan/apply".to_owned(), json!({"plan": self.intent()})),
        };
        (shown, self.send("POST", &format!("/api/v1/{path}"), Some(&body.to_string())).status < 300)
    }

    fn through_cli(&self) -> Outcome {
        let Self { cli, namespace, environment, revision, .. } = self;
        cli.write("file.json", r#"{"k": 9}"#);
        let line = match self.change {
            Change::Set => format!("set {namespace} k 9 -e {environment}"),
            Change::Delete => format!("delete {namespace} k -e {environment}"),
            Change::Import => format!("import {namespace} file.json -e {environment}"),
            Change::Promote => {
                format!("promote {namespace} --from staging --to {environment} --accept-routine")
            }
            Change::Rollback => format!("rollback {namespace} k -e {environment}"),
            Change::Revert => format!("revert --revision {revision}"),
            Change::RevertTo => {
                format!("revert {namespace} -e {environment} --to {}", revision - 1)
            }
            Change::StartRollout => format!("rollout start {namespace} k 9 -e {environment}"),
        };
        let shown = notices(&cli.pipe(&format!("{line} --dry-run --output json"), "").json());
        (shown, cli.pipe(&line, "").code == Some(0))
    }

    fn through_grpc(&self) -> Outcome {
        macro_rules! request {
            ($($type:ident)::+ $(, $field:ident: $value:expr)*) => {
                v1::$($type)::+ {
                    namespace: self.namespace.clone(),
                    $($field: $value.into(),)*
                    ..Default::default()
                }
            };
        }
        let Self { environment, revision, .. } = *self;
        let write = |op, import| {
            let operations = vec![v1::TxnOp { op: Some(op) }];
            Intent::Write(plan_request::Write { operations, import, ..Default::default() })
        };
        let set = request!(txn_op::Set, environment: environment, key: "k", value: "9");
        let start = request!(StartRolloutRequest, environment: environment, key: "k", value: "9");
        let intent = match self.change {
            Change::Set => write(v1::txn_op::Op::Set(set), None),
            Change::Import => write(v1::txn_op::Op::Set(set), Some(v1::ImportRules::default())),
            Change::Delete => {
                let delete = request!(txn_op::Delete, environment: environment, key: "k");
                write(v1::txn_op::Op::Delete(delete), None)
            }
            Change::Promote => Intent::Promote(
                request!(plan_request::Promote, from: "staging", to: environment, accept_routine: true),
            ),
            Change::Rollback => Intent::Rollback(
                request!(plan_request::Rollback, environment: environment, key: "k", previous: true),
            ),
            Change::Revert => Intent::Revert(request!(plan_request::Revert, revision: revision)),
            Change::RevertTo => {
                let point = v1::Point { at: Some(v1::point::At::Revision(revision - 1)) };
                Intent::RevertTo(
                    request!(plan_request::RevertTo, environment: environment, point: point),
                )
            }
            Change::StartRollout => Intent::StartRollout(plan_request::StartRollout {
                rollout: Some(start.clone()),
                ..Default::default()
            }),
        };
        let plan = v1::PlanRequest { intent: Some(intent), ..Default::default() };
        let apply = v1::ApplyPlanRequest { plan: Some(plan.clone()), ..Default::default() };

        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let client = Client::connect([&self.cli.endpoints]).unwrap();
            let found = client.get_plan(plan).await.unwrap().notices;
            let shown = found.iter().map(|notice| format!("{}: {}", notice.kind, notice.message));
            let is_made = match self.change {
                Change::StartRollout => client.start_rollout(start).await.is_ok(),
                _ => client.apply_plan(apply).await.is_ok(),
            };
            (shown.collect(), is_made)
        })
    }

    fn through_console(&self) -> Outcome {
        let Self { namespace, environment, version, revision, .. } = self;
        let entry = format!("{namespace}/k?env={environment}");
        let open = |path: &str| self.send("GET", &format!("/console/{path}"), None);
        let post =
            |path: &str, form: &str| self.send("POST", &format!("/console/{path}"), Some(form));
        let page_and_form = |path: String| (open(&path), path, "do=save".to_owned());
        let reviewed = |path: String, fields: String, action: &str| {
            let review = post(&path, &format!("do=review&{fields}"));
            (review, path, format!("do={action}&{fields}"))
        };
        let edit = format!("version={version}&whole-json=9");
        let (page, path, form) = match self.change {
            Change::Set => reviewed(format!("edit/{entry}"), edit, "save"),
            Change::StartRollout => reviewed(format!("edit/{entry}"), edit, "roll-out"),
            Change::Import => reviewed(
                format!("import/{namespace}?env={environment}"),
                r#"document={"k":9}"#.to_owned(),
                "save",
            ),
            Change::Delete => page_and_form(format!("delete/{entry}")),
            Change::Promote => {
                page_and_form(format!("promote/{namespace}?from=staging&to={environment}&key=k"))
            }
            Change::Rollback => (
                open(&format!("rollback/{entry}")),
                format!("difference/{entry}"),
                "previous=1".into(),
            ),
            Change::Revert => page_and_form(format!("revert?revision={revision}")),
            Change::RevertTo => page_and_form(format!(
                "revert-to/{namespace}?env={environment}&after={}",
                revision - 1
            )),
        };
        assert_eq!(page.status, 200, "{}", page.body);
        (page_notices(&page.body), post(&path, &form).status == 303)
    }
}

fn notices(plan: &Value) -> Vec<String> {
    let all = plan["notices"].as_array().unwrap_or_else(|| panic!("no notices in {plan}")).iter();
    let text = |notice: &Value, field: &str| notice[field].as_str().unwrap().to_owned();
    all.map(|notice| format!("{}: {}", text(notice, "kind"), text(notice, "message"))).collect()
}

fn page_notices(page: &str) -> Vec<String> {
    let mut found = Vec::new();
    for element in page.split("<p class=\"notice").skip(1) {
        let element = element.split("</p>").next().unwrap();
        let without_tags = element.split('<').filter_map(|part| Some(part.split_once('>')?.1));
        let text = String::from_iter(without_tags).replace("&quot;", "\"");
        if let Some((kind @ ("Warning" | "Skipped" | "Conflict" | "Error"), message)) =
            text.split_once(": ")
        {
            found.push(format!("{}: {message}", kind.to_lowercase()));
        }
    }
    found
}

/// Returns the kind and topic of the notices that have a topic.
fn topics(plan: &Value) -> String {
    let topic = |notice: &Value| {
        Some(format!("{} {}", notice["kind"].as_str()?, notice["topic"].as_str()?))
    };
    Vec::from_iter(plan["notices"].as_array().unwrap().iter().filter_map(topic)).join(", ")
}

#[test]
fn every_interface_has_the_same_notices_and_conflicts() {
    let cli = Cli::start();
    let interfaces: [(&str, Interface); 4] = [
        ("http", |request| request.through_http()),
        ("grpc", |request| request.through_grpc()),
        ("cli", |request| request.through_cli()),
        ("console", |request| request.through_console()),
    ];
    for (index, case) in CASES.into_iter().enumerate() {
        let expected_topics = case.3;
        let mut results = Vec::new();
        for (interface, make) in interfaces {
            let request = Request::new(&cli, format!("{interface}{index}"), case);
            let plan = request.plan();
            assert_eq!(topics(&plan), expected_topics, "{case:?}");
            let before = request.served();

            let (mut shown, is_made) = make(&request);
            let mut expected = notices(&plan);
            expected.sort();
            shown.sort();
            assert_eq!(shown, expected, "{interface}: {case:?}");
            // Only a conflict stops a change, so a plain `set` never needs a confirmation.
            assert_eq!(is_made, !expected_topics.contains("conflict"), "{interface}: {case:?}");
            let after = request.served();
            assert_eq!(after != before, is_made, "{interface}: {case:?}");
            results.push((after["k"].clone(), after["rollout/k"]["value"].clone()));
        }
        assert!(results.iter().all(|result| *result == results[0]), "{case:?}: {results:?}");
    }
}
