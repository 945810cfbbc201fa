//! Console tests that act like a browser by loading pages and submitting their forms.

mod administration;
mod browsing;
mod confirmations;
mod credentials;
mod everyday;
mod imports;
mod incidents;
mod manual;
mod on_call;
mod overview_rollouts;
mod plans;
mod prefix;
mod promotions;
mod prompts;
mod served;
mod signed_out;

use crate::support::*;

const HOST: (&str, &str) = ("host", "127.0.0.1:8080");
const ORIGIN: (&str, &str) = ("origin", "http://127.0.0.1:8080");
const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

/// A simulated browser session, either anonymous or signed in.
struct User<'n> {
    node: &'n SingleNode,
    cookie: String,
}

impl<'n> User<'n> {
    fn anonymous(node: &'n SingleNode) -> Self {
        User { node, cookie: String::new() }
    }

    async fn signed_in(node: &'n SingleNode, token: &str) -> Self {
        let mut user = Self::anonymous(node);
        let body = format!("token={token}&next=%2Fconsole%2Fcluster");
        let response = user.send(Method::POST, "/console/sign-in", &body).await;
        let check = response.header("location");
        assert!(user.open(check).await.contains("blocked the session cookie"));
        let cookie = response.header("set-cookie");
        contains_all(cookie, &["Secure", "HttpOnly", "SameSite=Lax", "Path=/"]);
        user.cookie = cookie.split(';').next().unwrap().to_owned();
        let redirect = user.send(Method::GET, check, "").await;
        assert_eq!(redirect.header("location"), "/console/cluster");
        user
    }

    async fn send(&self, method: Method, path: &str, body: &str) -> TestResponse {
        let cookie = ("cookie", self.cookie.as_str());
        self.node.fetch(method, path, &[HOST, ORIGIN, FORM, cookie], body).await
    }

    async fn open(&self, path: &str) -> String {
        let response = self.send(Method::GET, path, "").await;
        assert_eq!(response.status, 200, "{path}: {}", response.text());
        let policy = response.header("content-security-policy");
        let has_script = policy.contains("script-src 'sha256-");
        assert_eq!(response.text().matches("<script").count(), usize::from(has_script), "{path}");
        assert!(policy.starts_with("default-src 'none'; style-src"));
        assert!(["no-store", "private, no-cache"].contains(&response.header("cache-control")));
        response.text()
    }

    /// Submits the form containing `button`, with `overrides` applied to its fields.
    async fn press(&self, page: &str, button: &str, overrides: &[(&str, &str)]) -> TestResponse {
        let (action, mut fields) = form(page, button);
        for (name, text) in overrides {
            let field = fields.iter_mut().find(|(field_name, _)| field_name == name);
            field.unwrap_or_else(|| panic!("field {name} not found in {page}")).1 =
                (*text).to_owned();
        }
        let mut body = form_urlencoded::Serializer::new(String::new());
        body.extend_pairs(fields.iter().map(|(name, text)| (name, text.replace('\n', "\r\n"))));
        let (name, value) = button.split_once('=').unwrap_or(("", button));
        if !name.is_empty() {
            body.append_pair(name, value);
        }
        self.send(Method::POST, &action, &body.finish()).await
    }

    /// Presses `button`, and then the button labeled `label` on the confirmation page.
    async fn confirm(
        &self,
        page: &str,
        button: &str,
        overrides: &[(&str, &str)],
        label: &str,
    ) -> TestResponse {
        self.press(&self.press(page, button, overrides).await.text(), label, &[]).await
    }

    /// Submits the editor form for review and returns the resulting page.
    async fn review(&self, page: &str, overrides: &[(&str, &str)]) -> String {
        self.press(page, "do=review", overrides).await.text()
    }
}

fn unescaped(text: &str) -> String {
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&amp;", "&")];
    entities.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

fn attribute(tag: &str, name: &str) -> Option<String> {
    let rest = tag.split_once(&format!(" {name}=\""))?.1;
    Some(unescaped(rest.split_once('"')?.0))
}

/// Returns the action URL and fields of the form containing `button`, which is either `name=value`
/// or a label.
fn form(page: &str, button: &str) -> (String, Vec<(String, String)>) {
    let marker = match button.split_once('=') {
        Some((name, value)) => format!("name=\"{name}\" value=\"{value}\""),
        None => format!(">{button}<"),
    };
    let forms = page.split("<form").skip(1).filter_map(|rest| rest.split("</form>").next());
    let form = forms.into_iter().find(|form| form.contains(&marker));
    let form = form.unwrap_or_else(|| panic!("button {button} not found in {page}"));
    let (mut fields, mut select) = (Vec::new(), None);
    for part in form.split('<').skip(1) {
        let (tag, after) = part.split_once('>').unwrap();
        let (name, value) = (attribute(tag, "name"), attribute(tag, "value").unwrap_or_default());
        let is_selected = [" checked", " selected"].iter().any(|mark| tag.ends_with(mark));
        match tag.split(' ').next().unwrap() {
            "input" if tag.contains("type=\"radio\"") || tag.contains("type=\"checkbox\"") => {
                fields.extend(is_selected.then(|| (name.unwrap(), value)));
            }
            "input" => fields.extend(name.map(|name| (name, value))),
            // Browsers strip the first newline in a textarea.
            "textarea" => {
                fields.push((name.unwrap(), unescaped(after.strip_prefix('\n').unwrap_or(after))))
            }
            "select" => select = name,
            "option" if is_selected => fields.push((select.clone().unwrap(), value)),
            _ => {}
        }
    }
    (attribute(form.split('>').next().unwrap(), "action").unwrap(), fields)
}

/// Returns the URL of the link with this label.
fn href(page: &str, label: &str) -> String {
    let before = page.split_once(&format!(">{label}</a>"));
    let before = before.unwrap_or_else(|| panic!("link {label} not found in {page}")).0;
    attribute(before.rsplit("<a").next().unwrap(), "href").unwrap()
}

/// Returns the actions that the page's buttons submit.
fn actions(page: &str) -> Vec<&str> {
    page.split("name=\"do\" value=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect()
}

fn accept_conflicts(page: &str) -> String {
    page.replace(r#"name="force" value="1" required"#, r#"name="force" value="1" checked"#)
}

async fn protect_production(node: &SingleNode) {
    let policy = json!({"approvals": 1});
    node.put_as(ROOT, "/api/v1/policies/app?env=production", &policy).await.expect(204);
}

const GREETING: &str = "/api/v1/configs/app/greeting";
const ROLLOUT: &str = "/api/v1/rollouts/app/greeting";
const ROLLOUT_PAGE: &str = "/console/rollout/app/greeting";

/// Starts a node on which `greeting` is being rolled out from "hello" to "hi".
async fn node_with_rollout() -> SingleNode {
    // A pause by the scheduler would outdate the page that a test has opened.
    let node = single_node_with(|options| options.schedules_rollouts = false).await;
    node.put(GREETING, json!({"value": "hello"})).await.expect(201);
    node.post(&format!("{ROLLOUT}/start"), json!({"value": "hi"})).await.expect(200);
    node
}

async fn value(node: &SingleNode, path: &str) -> Value {
    node.get(path).await.expect(200)["value"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_and_rolls_back_prompt() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    let schema = json!({"schema": serde_json::from_str::<Value>(llm_config_values::schemas::PROMPT).unwrap()});
    node.put("/api/v1/schemas/app/prompt%2Fgreet", schema).await.expect(201);
    // Create an entry through the "New entry" form.
    let start = user.send(Method::GET, "/console/new?namespace=app&key=prompt/greet", "").await;
    let edit = start.header("location").to_owned();
    let page = user.open(&edit).await;
    // A schema violation is shown next to its field, and nothing is written.
    let error_page = user.review(&page, &[("content", "Greet {{name}.")]).await;
    contains_all(&error_page, &["Fix the following errors", "invalid placeholder"]);
    contains_all(&error_page, &["aria-invalid=\"true\"", "Greet {{name}."]);
    let review = user.review(&error_page, &[("content", "Greet\nkindly.")]).await;
    assert!(review.contains("kindly.</ins>"), "{review}");
    node.get("/api/v1/configs/app/prompt%2Fgreet").await.problem(404, "NOT_FOUND");
    let redirect = user.press(&review, "do=save", &[]).await;
    let saved = "/console/e/app/prompt%2Fgreet?env=base&saved=1&revision=1";
    assert!(redirect.header("location").starts_with(saved));
    let first = value(&node, "/api/v1/configs/app/prompt%2Fgreet").await;
    assert_eq!(first["messages"][0], json!({"role": "system", "content": "Greet\nkindly."}));
    // Submitting the form twice only writes once.
    user.press(&review, "do=save", &[]).await;
    assert_eq!(value(&node, "/api/v1/configs/app/prompt%2Fgreet").await, first);
    // Save a second version, diff it against the first, and roll back.
    let page = user.open(&edit).await;
    let more = user.press(&page, "do=message", &[]).await.text();
    assert!(more.contains("Message 3"), "{more}");
    let review =
        user.review(&page, &[("content", "Greet\nbriefly."), ("comment", "shorter")]).await;
    user.press(&review, "do=save", &[]).await;
    let entry = user.open("/console/e/app/prompt%2Fgreet").await;
    assert!(entry.contains("shorter"), "{entry}");
    let diff = user.open("/console/difference/app/prompt%2Fgreet?from=1").await;
    contains_all(&diff, &["<del>kindly</del>", "<ins>briefly</ins>"]);
    let preview = user.open(&href(&entry, "Roll back")).await;
    contains_all(&preview, &["<del>briefly</del>", "<ins>kindly</ins>", ">production<"]);
    let back = user.press(&preview, "Roll back to version 1", &[]).await;
    assert!(back.header("location").contains("saved=3"));
    assert_eq!(value(&node, "/api/v1/configs/app/prompt%2Fgreet").await, first);
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_value_round_trips() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    let schema = r#"{"schema": {"properties": {"a": {"type": "number"}, "b": {"type": "string"}, "z": {"type": "boolean"}}}}"#;
    node.put("/api/v1/schemas/app/object", schema).await.expect(201);
    for (key, text) in [
        ("text", r#""one <b>\n\nline & \"more\"\n""#),
        ("windows", r#""one\r\ntwo\r\n""#),
        ("mixed", r#""one\r\ntwo\n\u0000\r""#),
        ("signs", r#""\r␍""#),
        ("digits", r#""0.2""#),
        (
            "model",
            r#"[{"litellm_params":{"rpm":"5","model":"m","tpm":"os.environ/T","x":"","top_p":null},"model_info":{}},3]"#,
        ),
        (
            "sorted",
            r#"{"messages":[{"content":"a\r\nb","role":"user"}],"params":{},"variables":{"a":"b\nc"}}"#,
        ),
        (
            "tools",
            r#"{"params":{"response_format":{"json_schema":{"schema":{"z":1.0,"a":2},"strict":null,"name":"r"},"type":"json_schema"},"tools":[{"function":{"x":"1","description":"","name":"a"},"type":"function"},{"type":"web_search"},3],"seed":1},"own":"1","messages":[{"name":"h","type":"placeholder"}],"model":null}"#,
        ),
        (
            "no-tools",
            r#"{"messages":[],"params":{"tools":[],"response_format":null},"variables":{}}"#,
        ),
        ("odd-params", r#"{"messages":[{"role":"user","content":"a"}],"params":[1]}"#),
        ("number", "1.10"),
        ("list", r#"[1,{"a":null}]"#),
        ("object", r#"{"z":true,"a":1.0,"c":{"d":[1E5]}}"#),
        (
            "prompt/x",
            r#"{"model":"m","messages":[{"role":"system","content":"\nBe {{tone}}.\n"},{"type":"placeholder","name":"history"},{"role":"user","content":[{"type":"text"}]}],"params":{"temperature":0.70,"stop":["<"]},"variables":{"tone":"how","history":"before"}}"#,
        ),
    ] {
        let key = key.replace('/', "%2F");
        let body = format!("{{\"value\": {text}}}");
        node.put(&format!("/api/v1/configs/app/{key}"), body).await.expect(201);
        for form in ["", "&json=1"] {
            let page = user.open(&format!("/console/edit/app/{key}?env=base{form}")).await;
            let review = user.review(&page, &[]).await;
            assert!(review.contains("The values are identical."), "{key}: {review}");
            assert_eq!(user.press(&review, "do=save", &[]).await.status, 303);
            let entry = node.get(&format!("/api/v1/configs/app/{key}")).await.text();
            assert!(entry.contains(&format!("\"value\":{text},")), "{text} became {entry}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shows_edit_conflicts() {
    let node = single_node().await;
    let (ann, bob) = (User::anonymous(&node), User::anonymous(&node));
    node.put("/api/v1/configs/app/greeting", r#"{"value": "hello"}"#).await.expect(201);
    let page = ann.open("/console/edit/app/greeting").await;
    let other = bob.open("/console/edit/app/greeting").await;
    let review = ann.review(&page, &[("whole-text", "hello Ann"), ("comment", "for Ann")]).await;
    ann.press(&review, "do=save", &[]).await;
    let notice = bob.review(&other, &[("whole-text", "hello Bob")]).await;
    contains_all(
        &notice,
        &["for Ann", "<ins> Ann</ins>", "<ins> Bob</ins>", "\nhello Bob</textarea>"],
    );
    assert_eq!(value(&node, "/api/v1/configs/app/greeting").await, "hello Ann");
    // After seeing the conflict, the user can save.
    let review = bob.review(&notice, &[]).await;
    assert!(review.contains("<del>Ann</del>"), "{review}");
    assert_eq!(bob.press(&review, "do=save", &[]).await.status, 303);
    assert_eq!(value(&node, "/api/v1/configs/app/greeting").await, "hello Bob");
}

#[tokio::test(flavor = "multi_thread")]
async fn starts_and_promotes_rollout() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.put("/api/v1/configs/app/greeting", r#"{"value": "hello"}"#).await.expect(201);
    let begin = async |steps| {
        let page = user.open("/console/edit/app/greeting").await;
        let input = [("whole-text", "hi"), ("comment", "shorter"), ("description", "new")];
        let review = user.review(&page, &input).await;
        let plan = [("rollout-steps", steps), ("rollout-alert", "app=shop")];
        user.press(&review, "do=roll-out", &plan).await
    };
    let rejected = begin("50, 5").await.text();
    contains_all(&rejected, &["must increase, but 5 follows 50", "app=shop"]);
    assert_contains(&begin("half").await.text(), "must be a list of percentages");
    let address = begin("5, 20 %").await.header("location").to_owned();
    contains_all(&user.open("/console/edit/app/greeting").await, &["Warning: ", "pauses"]);
    let first = user.open(&address).await;
    contains_all(&first, &["<h1>Rollout 1<", "Running", "rollout@1", "Aborts on app=shop"]);
    node.put("/api/v1/schemas/app/greeting", r#"{"schema": {"minLength": 3}}"#).await.expect(201);
    assert!(user.open("/console/").await.contains("Reason: schema violation"));
    node.put("/api/v1/schemas/app/greeting", r#"{"schema": {}}"#).await.expect(200);
    user.press(&first, "do=abort", &[("comment", "too curt")]).await;
    assert_eq!(value(&node, "/api/v1/configs/app/greeting").await, "hello");
    begin("5, 20").await;
    for button in ["do=advance", "do=pause", "do=promote", "do=abort"] {
        let response = user.press(&first, button, &[]).await;
        assert_eq!(response.status, 409, "{button} applies to the previous rollout");
    }
    assert_eq!(user.press(&user.open(&address).await, "do=advance", &[]).await.status, 303);
    let page = user.open(&address).await;
    user.confirm(&page, "do=promote", &[("comment", "fine")], "Promote to all users").await;
    let entry = node.get("/api/v1/configs/app/greeting").await.text();
    contains_all(
        &entry,
        &[r#""value":"hi""#, r#""description":"new""#, "(rollout@3): shorter; fine"],
    );

    // The promoted version and its rollout link to each other.
    let entry = user.open("/console/e/app/greeting").await;
    let promoted =
        user.open(&href(entry.split_once("id=\"versions\"").unwrap().1, "rollout 3")).await;
    contains_all(&promoted, &["<h1>Rollout 3<", "Promoted"]);
    assert_eq!(href(&promoted, "version 2"), "/console/e/app/greeting?env=base&version=2");
    let aborted = user.open(&href(&promoted, "Rollout 1")).await;
    contains_all(&aborted, &["<h1>Rollout 1<", "Aborted", "Reason: too curt"]);
    assert!(actions(&promoted).is_empty() && actions(&aborted).is_empty());
    let missing = user.send(Method::GET, &format!("{ROLLOUT_PAGE}?id=9"), "").await;
    assert_eq!(missing.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn start_reports_changes_made_during_review() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.put(GREETING, json!({"value": "hello"})).await.expect(201);
    let editor = user.open("/console/edit/app/greeting").await;
    let review = user.review(&editor, &[("whole-text", "hi")]).await;
    node.put(GREETING, json!({"value": "hotfix"})).await.expect(200);
    let conflict = user.press(&review, "do=roll-out", &[]).await.text();
    assert_contains(&conflict, "while you were editing");
    node.get(ROLLOUT).await.problem(404, "NOT_FOUND");

    let review = user.review(&conflict, &[]).await;
    node.post(&format!("{ROLLOUT}/start"), json!({"value": "hey"})).await.expect(200);
    let conflict = user.press(&review, "do=roll-out", &[]).await.text();
    assert_contains(&conflict, "already has rollout 1");
    assert_eq!(value(&node, ROLLOUT).await, "hey");
}

#[tokio::test(flavor = "multi_thread")]
async fn pauses_and_resumes_rollout() {
    let node = node_with_rollout().await;
    let user = User::anonymous(&node);
    let running = user.open(ROLLOUT_PAGE).await;
    assert_eq!(actions(&running), ["advance", "pause", "promote", "abort"]);
    assert_eq!(user.press(&running, "do=pause", &[("comment", "lunch")]).await.status, 303);
    for path in ["/console/", "/console/rollouts", "/console/ns/app", "/console/e/app/greeting"] {
        contains_all(&user.open(path).await, &["Rollout 1 of greeting", "Paused", "Reason: lunch"]);
    }
    let paused = user.open(ROLLOUT_PAGE).await;
    assert_eq!(actions(&paused), ["resume", "promote", "abort"]);
    assert_eq!(user.press(&paused, "do=resume", &[]).await.status, 303);
    assert_eq!(node.get(ROLLOUT).await.json()["state"], "running");
    // An outdated page can stop the rollout, but it can't move it forward.
    for (button, status) in [("do=advance", 409), ("do=promote", 409), ("do=abort", 303)] {
        assert_eq!(user.press(&running, button, &[]).await.status, status, "{button}");
    }
    assert_eq!(node.get(ROLLOUT).await.json()["state"], "aborted");
}

#[tokio::test(flavor = "multi_thread")]
async fn promoting_paused_rollout_requires_confirmation() {
    let node = node_with_rollout().await;
    let user = User::anonymous(&node);
    node.put(GREETING, json!({"value": "hotfix"})).await.expect(200);
    let page = user.open(ROLLOUT_PAGE).await;
    let confirmation = user.press(&page, "do=promote", &[("comment", "checked")]).await.text();
    contains_all(&confirmation, &["is paused", "Promote anyway"]);
    assert_eq!(value(&node, GREETING).await, "hotfix");
    assert_eq!(user.press(&confirmation, "Promote anyway", &[]).await.status, 303);
    let entry = node.get(GREETING).await.text();
    contains_all(&entry, &[r#""value":"hi""#, "checked"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn promoting_rejected_candidate_requires_confirmation() {
    let node = node_with_rollout().await;
    let user = User::anonymous(&node);
    let report = json!({"name": "pod-1", "sdk": "test", "cluster": "", "revision": 1, "problem": "rollout/greeting: too short"});
    assert!(node.put("/api/v1/clients/app/1", report).await.status.is_success());
    let page = user.open(ROLLOUT_PAGE).await;
    let confirmation = user.press(&page, "do=promote", &[]).await.text();
    contains_all(&confirmation, &["pod-1", "too short", "Promote anyway"]);
    // The confirmation doesn't carry over to a later rollout.
    user.press(&page, "do=abort", &[]).await;
    node.post(&format!("{ROLLOUT}/start"), json!({"value": "hey"})).await.expect(200);
    assert_eq!(user.press(&confirmation, "Promote anyway", &[]).await.status, 409);
    assert_eq!(value(&node, GREETING).await, "hello");
}

#[tokio::test(flavor = "multi_thread")]
async fn accepts_rollout_forms_that_request_no_confirmation() {
    let node = node_with_rollout().await;
    let user = User::anonymous(&node);
    let submit = async |form: &str| user.send(Method::POST, ROLLOUT_PAGE, form).await.status;
    assert_eq!(submit("do=advance&version=1&once=a").await, 303);
    assert_eq!(submit("do=promote&version=1&once=b").await, 409);
    assert_eq!(submit("do=abort&version=1&once=c").await, 303);
    node.post(&format!("{ROLLOUT}/start"), json!({"value": 7})).await.expect(200);
    assert_eq!(submit("do=promote&version=4&once=d").await, 303);
    assert_eq!(value(&node, GREETING).await, 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_buttons_follow_permissions() {
    let node = secured().await;
    node.put_as(ROOT, GREETING, &json!({"value": "hello"})).await.expect(201);
    node.post_as(ROOT, &format!("{ROLLOUT}/start"), &json!({"value": "hi"})).await.expect(200);
    let mut user = User::anonymous(&node);
    for (action, buttons) in [
        ("approve", &[][..]),
        ("propose", &["propose-step", "propose-promotion", "propose-abort"]),
        ("write", &["advance", "pause", "propose-promotion", "propose-abort"]),
        ("delete", &["abort"]),
        ("abort", &["abort"]),
    ] {
        let role = json!({"grants": [{"actions": ["read", action]}]});
        node.put_as(ROOT, &format!("/api/v1/auth/roles/{action}"), &role).await.expect(200);
        let token = node.make_token(action, json!({})).await.1;
        node.wait_until_token_accepted(&token).await;
        user = User::signed_in(&node, &token).await;
        assert_eq!(actions(&user.open(ROLLOUT_PAGE).await), buttons, "{action}");
    }
    assert_eq!(user.press(&user.open(ROLLOUT_PAGE).await, "do=abort", &[]).await.status, 303);
    assert_eq!(node.get_as(ROOT, ROLLOUT).await.json()["state"], "aborted");
    let admin = User::signed_in(&node, ROOT).await;
    assert_contains(
        &admin.open("/console/access?tab=roles").await,
        "read, abort<small>all namespaces",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn proposal_describes_rollout_plan() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.put(GREETING, json!({"value": "hello"})).await.expect(201);
    let review = user.review(&user.open("/console/edit/app/greeting").await, &[]).await;
    let manual = "Each step must be advanced manually. ";
    let timed = "The rollout advances automatically every 1 min. ";
    let promoted = |seconds: u32| {
        format!("The candidate value is promoted automatically after {} min at 100%.", seconds / 60)
    };
    let stays = |percent| format!("The rollout stays at {percent}% until it is promoted manually.");
    for (steps, every, bake, advance, promotion) in [
        ("100", "", "2", "", promoted(120)),
        ("10, 100", "", "2", manual, promoted(120)),
        ("10, 100", "", "", manual, stays(100)),
        ("10, 100", "1", "", timed, promoted(60)),
        ("10, 100", "1", "2", timed, promoted(120)),
        ("10, 50", "1", "2", timed, stays(50)),
    ] {
        let plan = [("rollout-steps", steps), ("rollout-every", every), ("rollout-bake", bake)];
        let others = [("comment", "trial"), ("once", ""), ("rollout-guarded", "")];
        let fields = [&plan[..], &others].concat();
        let response = user.press(&review, "do=propose-rollout", &fields).await;
        let page = user.open(response.header("location")).await;
        assert_contains(&page, &format!(">{advance}{promotion}<"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn paginates_rollouts_and_proposals() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    let namespaces: Vec<_> = (0..101).map(|n| format!("app-{n:03}")).collect();
    let write_all = async |namespaces: &[String], operation: Value| {
        let operation = |name| merged(operation.clone(), &json!({"namespace": name}));
        let success: Vec<_> = namespaces.iter().map(operation).collect();
        node.post("/api/v1/txn", json!({"success": success})).await.expect(200);
    };
    write_all(&namespaces, set_op("limit", json!(1))).await;
    write_all(&namespaces, set_op("rollout/limit", json!({"value": 2, "from": 1, "share": 5})))
        .await;
    let mut proposals = Vec::new();
    for namespace in &namespaces {
        let path = format!("/console/edit/{namespace}/other");
        let response = user.send(Method::POST, &path, "do=propose&whole-json=1&comment=new").await;
        proposals.push(response.header("location").to_owned());
    }
    let follow = async |path, label, links: &str| {
        let page = user.open(path).await;
        let next = href(&page, label);
        let next = user.open(next.split('#').next().unwrap()).await;
        assert!(!next.contains(label), "{path}: {next}");
        let shown = |page: &str| page.matches(links).count();
        [shown(&page), shown(&next)]
    };
    let (rollout, proposal) = ("href=\"/console/rollout/", "href=\"/console/change/");
    let overview = user.open("/console/").await;
    let lists = overview.split_once("<caption>Pending proposals").unwrap().1;
    assert_eq!([rollout, proposal].map(|link| lists.matches(link).count()), [5, 5]);
    contains_all(lists, &["All rollouts", "All proposals"]);
    let mut caller = node.context().caller;
    assert_eq!(node.service.pending_proposal_count(&caller), 100);
    caller.rights = Default::default();
    assert_eq!(node.service.pending_proposal_count(&caller), 0);
    assert_eq!(follow("/console/rollouts", "Next page", rollout).await, [100, 1]);
    assert_eq!(follow("/console/changes", "Next page", proposal).await, [100, 1]);

    write_all(&namespaces[..21], json!({"op": "delete", "key": "rollout/limit"})).await;
    for path in &proposals[..21] {
        assert_eq!(user.send(Method::POST, path, "do=decline").await.status, 303);
    }
    assert_eq!(follow("/console/rollouts", "Older rollouts", ">Aborted<").await, [20, 1]);
    assert_eq!(follow("/console/changes", "Older proposals", ">Declined<").await, [20, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_omit_rollouts_and_proposals() {
    let node = node_with_rollout().await;
    let user = User::anonymous(&node);
    let proposal = "do=propose&whole-json=1&comment=new";
    assert_eq!(user.send(Method::POST, "/console/edit/app/hint", proposal).await.status, 303);
    node.create("app%2F.changes/rule", "production", json!({"approvals": 2})).await;
    let sets: Vec<_> = (0..101).map(|n| set_op(&format!("many/{n}"), json!(1))).collect();
    node.post("/api/v1/txn", json!({"success": sets})).await.expect(200);
    assert!(!user.open("/console/ns/app").await.contains(">rollout/<"));
    node.create("app/rollout%2Fnotes", "base", json!("this week")).await;
    node.create("app/rollout%2Fnotes", "staging", json!("this month")).await;
    let namespace = user.open("/console/ns/app").await;
    for path in [
        &href(&namespace, "rollout/"),
        "/console/ns/app?contains=rollout",
        "/console/compare/app",
        "/console/search?q=hi",
    ] {
        let page = user.open(path).await;
        assert_contains(&page, ">rollout/notes<");
        assert!(!page.contains(">rollout/greeting<") && !page.contains(">Proposal "), "{path}");
    }
    let all = user.open("/console/search?q=hi&all=1").await;
    contains_all(&all, &[">rollout/greeting<", ">Proposal "]);

    assert!(!user.open("/console/namespaces").await.contains("app/.changes"));
    assert_contains(&user.open("/console/namespaces?all=1").await, "app/.changes");
    let policy = "/console/e/app%2F.changes/rule?env=production";
    let page = user.open("/console/policy/app?env=production").await;
    contains_all(&page, &["advisory", "policy set app --env production --approvals 2"]);
    assert_contains(&href(&namespace, "Approval policy"), "/console/policy/app");
    assert_eq!(href(&user.open("/console/search?q=approvals").await, "rule"), policy);

    for key in ["greeting", "notes"] {
        node.delete(&format!("/api/v1/configs/app/rollout%2F{key}")).await.expect(204);
    }
    let deleted = user.open("/console/search?deleted=1").await;
    assert!(deleted.contains(">rollout/notes<") && !deleted.contains(">rollout/greeting<"));
}

#[tokio::test(flavor = "multi_thread")]
async fn infers_type_of_new_value() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    let cases = [
        ("0.2", json!(0.2)),
        ("true", json!(true)),
        ("{\"rpm\": 600}", json!({"rpm": 600})),
        ("\"1\"", json!("1")),
        ("{{a}} b", json!("{{a}} b")),
    ];
    for (key, (input, expected)) in cases.into_iter().enumerate() {
        let page = user.open(&format!("/console/edit/app/{key}")).await;
        let invalid = user.review(&page, &[("whole-any", "{\"a\": 1,}")]).await;
        assert_contains(&invalid, "Fix the following errors");
        let preview = user.press(&page, "do=try", &[("whole-any", input)]).await.text();
        user.press(&user.review(&preview, &[]).await, "do=save", &[]).await;
        assert_eq!(value(&node, &format!("/api/v1/configs/app/{key}")).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_editor_disables_caching_and_rejects_trailing_newline() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    let page = admin.open("/console/edit/app/key?kind=secret").await;
    let rejected = admin.press(&page, "do=save", &[("whole-text", "s3cret\n")]).await;
    assert!(
        rejected.text().contains("trailing whitespace") && !rejected.text().contains("<script")
    );
    assert_eq!(rejected.header("cache-control"), "no-store");
    assert_eq!(admin.press(&page, "do=save", &[("whole-text", "s3cret")]).await.status, 303);
    assert!(admin.open("/console/search?q=s3cret").await.contains("No results found"));
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_long_lists_by_prefix() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    let set = |key: String| json!({"op": "set", "namespace": "app", "key": key, "value": 1});
    let mut sets: Vec<_> = (0..101).map(|n| set(format!("models/{n:03}"))).collect();
    sets.extend(["models/small/a", "models/small/b", "zone"].map(|key| set(key.into())));
    node.post("/api/v1/txn", json!({"success": sets})).await.expect(200);
    let page = user.open("/console/ns/app").await;
    contains_all(&page, &[">models/<", ">zone<"]);
    assert!(!page.contains(">models/000<") && !page.contains("Next page"), "{page}");
    let inside = user.open("/console/ns/app?env=base&in=models%2F").await;
    assert!(inside.contains(">models/000<") && !inside.contains(">zone<"), "{inside}");
    let (_, next) = inside.split_once("<p><a href=\"").unwrap();
    let next = user.open(&unescaped(next.split_once('"').unwrap().0)).await;
    contains_all(&next, &[">models/100<", ">models/small/<"]);
    let first_page = user.open("/console/search?q=MODELS/").await;
    let (_, next) = first_page.split_once("<p><a href=\"").unwrap();
    let next = user.open(&unescaped(next.split_once('"').unwrap().0)).await;
    assert!(first_page.contains("100 results so far") && next.contains(">3 results<"), "{next}");
    let results = user.open("/console/ns/app?in=models%2F&contains=small").await;
    assert!(results.contains(">models/small/b<"), "{results}");
}

/// Also verifies that stored HTML is escaped and that secrets stay masked.
#[tokio::test(flavor = "multi_thread")]
async fn pages_enforce_permissions() {
    const HTML_PAYLOAD: &str = "<script>alert(1)</script>\"'>";
    const SECRET: &str = "sk-planted-0123456789";
    let node = secured().await;
    let text = json!({"value": {"text": HTML_PAYLOAD, "lines": format!("{HTML_PAYLOAD}\n")}, "description": HTML_PAYLOAD,
        "tags": [HTML_PAYLOAD], "comment": HTML_PAYLOAD});
    let secret = json!({"value": SECRET, "secret": true});
    let rollout = json!({"value": {"value": HTML_PAYLOAD, "from": 2, "share": 1, "abort_on": [{"a": HTML_PAYLOAD}]}, "comment": HTML_PAYLOAD});
    for env in ["base", "production"] {
        let env_key = format!("only-{env}");
        for (key, body) in [
            ("text", &text),
            ("text", &text),
            ("key", &secret),
            ("rollout%2Ftext", &rollout),
            (&env_key, &text),
            (&format!("{env_key}-gone"), &text),
        ] {
            let body = merged(body.clone(), &json!({"env": env}));
            let reply = node.put_as(ROOT, &format!("/api/v1/configs/app/{key}"), &body).await;
            assert!(reply.status.is_success());
        }
        node.delete_as(ROOT, &format!("/api/v1/configs/app/{env_key}-gone?env={env}")).await;
    }
    // Restrict the role, because a token that is restricted to production can read base.
    let actions = ["read", "write", "delete", "rollback"];
    let role = json!({"grants": [{"actions": actions, "environments": ["production"]}]});
    node.put_as(ROOT, "/api/v1/auth/roles/production-editor", &role).await.expect(200);
    let mut users = Vec::new();
    for (role, scope) in [
        ("admin", json!({})),
        ("editor", json!({"roles": ["production-editor"]})),
        ("viewer", json!({})),
    ] {
        let token = node.make_token(role, scope).await.1;
        node.wait_until_token_accepted(&token).await;
        users.push((role, User::signed_in(&node, &token).await));
    }
    users.push(("anonymous", User::anonymous(&node)));
    const READ: [u16; 4] = [200, 200, 200, 303];
    const BASE: [u16; 4] = [200, 403, 200, 303];
    const ADMIN: [u16; 4] = [200, 403, 403, 303];
    const WRITE_BASE: [u16; 4] = [303, 403, 403, 401];
    for (path, form, statuses) in [
        ("", "", READ),
        ("namespaces", "", READ),
        ("revision?revision=5", "", READ),
        ("new", "", READ),
        ("ns/app", "", READ),
        ("ns/app?env=base", "", BASE),
        ("ns/app?check=1", "", [200, 200, 403, 303]),
        ("e/app/text", "", READ),
        ("e/app/text?env=base&version=1", "", BASE),
        ("e/app/key", "", READ),
        ("schemas/app", "", READ),
        ("policy/app", "", READ),
        ("difference/app/text?from=1", "", READ),
        ("difference/app/key?env_from=base&env_to=production", "", BASE),
        ("compare/app", "", READ),
        ("compare/app?from=base", "", BASE),
        ("promote/app?from=base&all=1", "", BASE),
        ("edit/app/text", "", READ),
        ("edit/app/text?like=base", "", BASE),
        ("edit/app/key", "", READ),
        ("delete/app/text", "", READ),
        ("rollback/app/text", "", READ),
        ("rollback/app/text?env=base", "", BASE),
        ("layers?layers=acme,app&env=base", "", BASE),
        ("search?q=script", "", READ),
        ("search?deleted=1", "", READ),
        ("rollouts", "", READ),
        ("rollout/app/text", "", READ),
        ("rollout/app/text?env=base", "", BASE),
        ("clients", "", READ),
        ("cluster", "", READ),
        ("audit?from=2020-01-01T03:00", "", ADMIN),
        ("audit", "verify=1", [200, 403, 403, 401]),
        ("audit-export?type=secret.reveal", "", ADMIN),
        ("access", "", ADMIN),
        ("access?tab=roles&new=1", "", ADMIN),
        ("access", "do=save-role&name=new&grant=1&action0=read", [200, 403, 403, 401]),
        ("access", "do=delete-role&name=new&sure=yes", WRITE_BASE),
        ("schemas/app", "key=other&schema=%7B%7D", WRITE_BASE),
        ("policy/other?env=production", "approvals=1", WRITE_BASE),
        ("nowhere", "", [404; 4]),
        ("rollout/app/text?env=base", "do=promote&version=1", WRITE_BASE),
        ("edit/app/text?env=base", "do=roll-out&version=3&whole-json=1", WRITE_BASE),
        ("rollout/app/text?env=base", "do=abort", WRITE_BASE),
        ("edit/app/text?env=base", "do=save&version=3&whole-text=%3Cscript%3E", WRITE_BASE),
        ("difference/app/text?env=base", "version=1", WRITE_BASE),
        ("delete/app/text?env=base", "comment=x", WRITE_BASE),
    ] {
        // Run the admin last, because the admin's request succeeds and modifies the entry.
        for ((role, user), status) in users.iter().zip(statuses).rev() {
            let method = if form.is_empty() { Method::GET } else { Method::POST };
            let response = user.send(method, &format!("/console/{path}"), form).await;
            let page = response.text();
            let has = |text: &str| page.contains(text);
            assert_eq!(response.status.as_u16(), status, "{role} {path}: {page}");
            assert!(!has("<script>") && !has(SECRET), "{role} {path}: {page}");
            assert!(status != 403 || has("Sign out"), "403 pages should include navigation");
            // Buttons are hidden from users who are not allowed to use them.
            let buttons = [
                ">Edit<",
                ">Delete</a",
                ">Abort<",
                ">Promote",
                ">Roll back</a",
                ">Roll back to",
                ">Revert<",
            ];
            match (*role, path) {
                ("viewer", _) => assert!(!buttons.into_iter().any(has), "{path}"),
                ("editor", _) => assert!(!has(">Reveal<") && !has("only-base"), "{path}: {page}"),
                ("admin", "e/app/key") => assert!(has(">Reveal<")),
                ("admin", "" | "revision?revision=5" | "search?q=script" | "search?deleted=1") => {
                    assert!(has("only-base"), "{path}")
                }
                _ => {}
            }
        }
    }

    // Revealing a secret requires a POST and creates an audit record.
    let admin = User::signed_in(&node, ROOT).await;
    let page = admin.open("/console/e/app/key").await;
    assert!(admin.press(&page, "Reveal", &[]).await.text().contains(SECRET));
    assert!(admin.open("/console/audit?type=secret.reveal").await.contains("app key"));
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_resist_cross_site_requests() {
    let node = secured().await;
    let anonymous = User::anonymous(&node);
    let redirect = anonymous.send(Method::GET, "/console/ns/app?env=edge", "").await;
    let sign_in = "/console/sign-in?next=%2Fconsole%2Fns%2Fapp%3Fenv%3Dedge";
    assert_eq!(redirect.header("location"), sign_in);
    let sign_in =
        async |form: &str| anonymous.send(Method::POST, "/console/sign-in", form).await.text();
    let failure = sign_in("token=guess&next=https://evil.example").await;
    assert!(failure.contains("Sign-in failed") && !failure.contains("guess"), "{failure}");

    let admin = User::signed_in(&node, ROOT).await;
    let cookie = ("cookie", admin.cookie.as_str());
    let api = node.fetch(Method::GET, "/api/v1/namespaces", &[cookie], "").await;
    api.problem(401, "UNAUTHENTICATED");
    let foreign = [HOST, ("origin", "https://evil.example"), FORM, cookie];
    let foreign = request(Method::POST, "/console/access", &foreign, "do=create&name=x&role=admin");
    assert_eq!(node.call(foreign).await.status, 403);
    // A cross-site form is sent without the cookie. It must not be offered for resubmission after
    // sign-in.
    let foreign = [HOST, ("origin", "https://evil.example"), FORM];
    let foreign = node.fetch(Method::POST, "/console/access", &foreign, "do=create&name=x").await;
    assert_eq!((foreign.status.as_u16(), foreign.text()), (303, String::new()));
    assert_contains(&sign_in(&format!("token={}", "a".repeat(4_298))).await, "fewer claims");
    // Sign-in is rejected over plain HTTP, where browsers would drop the cookie.
    let insecure = [("host", "config.example"), ("origin", "http://config.example"), FORM];
    let insecure = request(Method::POST, "/console/sign-in", &insecure, &format!("token={ROOT}"));
    assert!(node.call(insecure).await.text().contains("requires HTTPS"));

    // Revoking the token ends the session.
    let page = admin.open("/console/access").await;
    let page = page.replace("value=\"viewer\"", "value=\"viewer\" checked");
    let overrides = [("name", "for a day"), ("days", "1")];
    let token_page = admin.press(&page, "do=create", &overrides).await.text();
    let again = admin.press(&page, "do=create", &overrides).await;
    assert!(
        again.text().contains("already been created"),
        "reloading should not create a second token"
    );
    let (_, token) = token_page.split_once("aria-label=\"new token\">").unwrap();
    let token = token.split('<').next().unwrap().to_owned();
    node.wait_until_token_accepted(&token).await;
    let viewer = User::signed_in(&node, &token).await;
    viewer.open("/console/").await;
    let access = admin.open("/console/access").await;
    let row = access.split("<tr").find(|row| row.contains("for a day")).unwrap();
    let confirmation = admin.press(row, "Revoke", &[]).await.text();
    node.wait_until_token_accepted(&token).await;
    admin.press(&confirmation, "Revoke token", &[]).await;
    node.wait_until_token_rejected(&token).await;
    let reply = viewer.send(Method::GET, "/console/", "").await;
    assert!(reply.header("set-cookie").contains("Max-Age=0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn access_page_is_paged_and_filtered() {
    let node = secured().await;
    let create = async |number: u32| {
        let (name, role) =
            (format!("zone-{number:03}"), json!({"grants": [{"actions": ["read"]}]}));
        node.put_as(ROOT, &format!("/api/v1/auth/roles/{name}"), &role).await.expect(200);
        let token = json!({"name": name, "roles": ["viewer"]});
        node.post_as(ROOT, "/api/v1/auth/tokens", &token).await.expect(201);
    };
    for number in 0..=100 {
        create(number).await;
    }
    let admin = User::signed_in(&node, ROOT).await;
    let page = admin.open("/console/access").await;
    assert!(!page.contains("zone-100"));
    for table in ["tokens", "roles"] {
        let tab = admin.open(&format!("/console/access?tab={table}")).await;
        assert_contains(&admin.open(&href(&tab, &format!("More {table}"))).await, "zone-100");
    }
    let filtered = admin.open("/console/access?prefix=zone-1").await;
    assert!(filtered.contains("zone-100") && !filtered.contains("zone-0"));
    let fields = [("name", "app"), ("custom_roles", "zone-007 zone-100")];
    assert_contains(&admin.press(&page, "do=create", &fields).await.text(), "zone-007, zone-100");
}

/// LiteLLM routes the names in `model_group_alias`, and those that match a wildcard deployment.
#[tokio::test(flavor = "multi_thread")]
async fn prompt_can_use_an_alias_or_a_wildcard() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/model%2Fchat", "base", json!([])).await;
    node.create("app/router_settings", "base", json!({"model_group_alias": {"fast": "chat"}}))
        .await;
    let page = user.open("/console/edit/app/prompt%2Fa").await;
    assert_contains(&page, r#"<option value="fast""#);
    let review = user.review(&page, &[("content", "Hi"), ("optional:model", "fast")]).await;
    assert!(!review.contains("not found"), "{review}");

    node.create("app/model%2Fclaude-*", "base", json!([])).await;
    let page = user.open("/console/edit/app/prompt%2Fa").await;
    assert_contains(&page, "Select a model, or enter its name.");
    let review = user.review(&page, &[("content", "Hi"), ("optional:model", "claude-x")]).await;
    assert!(!review.contains("not found"), "{review}");
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_about_prompts_and_models_without_schema() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.put("/api/v1/configs/app/model%2Fchat", r#"{"value": 1}"#).await.expect(201);
    let page = user.open("/console/edit/app/prompt%2Fa").await;
    let input = [("content", "{{who}"), ("optional:model", "caht"), ("json:temperature", "7")];
    let review = user.review(&page, &input).await;
    contains_all(
        &review,
        &["invalid placeholder", "entry model/caht not found", "params › temperature"],
    );
    user.press(&review, "do=save", &[]).await;
    let prompt = r#"{"value": {"messages": [], "model": "fast"}, "env": "staging"}"#;
    node.put("/api/v1/configs/app/prompt%2Fa", prompt).await.expect(201);
    assert!(user.open("/console/compare/app").await.contains("model/fast not found in production"));
    assert!(user.open("/console/e/app/prompt%2Fa").await.contains("entry model/caht not found"));
    let model = user.open("/console/edit/app/model%2Ffast").await;
    assert_contains(&user.review(&model, &[("amount:rpm", "1,000")]).await, "such as 1000");
    node.put("/api/v1/configs/app/greet", r#"{"value": {"model": "chat"}}"#).await.expect(201);
    assert!(user.open("/console/delete/app/model%2Fchat").await.contains(">greet<"));
}

#[tokio::test(flavor = "multi_thread")]
async fn diffs_first_override_against_inherited_value() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.put("/api/v1/configs/app/a", r#"{"value": "be brief"}"#).await.expect(201);
    let page = user.open("/console/edit/app/a?env=staging").await;
    node.create("app/a", "staging", json!("be kind")).await;
    let conflict = user.review(&page, &[]).await;
    let changes = user.open("/console/difference/app/a?env=staging&from=0&to=1").await;
    assert!(conflict.contains("<del>brief</del>") && changes.contains("<del>brief</del>"));
    assert!(changes.contains("Revert to inherited value"));
    let both = user.open("/console/difference/app/a?env=staging&env_from=production").await;
    contains_all(&both, &["from staging to production", "from production to staging"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn proposal_approval_workflow() {
    let node = secured().await;
    let mut users = Vec::new();
    for (name, action) in [("ada", "propose"), ("ben", "approve")] {
        let role = json!({"grants": [{"actions": ["read", action]}]});
        node.put_as(ROOT, &format!("/api/v1/auth/roles/{action}"), &role).await.expect(200);
        let token = node.make_token(action, json!({"name": name})).await.1;
        users.push(User::signed_in(&node, &token).await);
    }
    let (ada, ben, entry) = (&users[0], &users[1], "/api/v1/configs/app/greet");
    node.put_as(ROOT, entry, &json!({"value": "Greet kindly."})).await.expect(201);
    let editor = ada.open("/console/edit/app/greet?json=1").await;
    let review = ada
        .review(&editor, &[("whole-json", r#""Greet briefly.""#), ("description", "Opens a chat")])
        .await;
    assert!(!review.contains(r#"value="save""#), "{review}");
    assert!(!review.contains(r#"value="roll-out""#), "{review}");
    let review = ada.press(&review, "do=propose", &[]).await.text();
    contains_all(&review, &["required for proposals", "briefly"]);
    let mut changes = Vec::new();
    for button in ["do=propose", "do=propose-rollout"] {
        let plan = [("rollout-alert", "alertname=Bad"), ("rollout-bake", "60")];
        let fields = [&plan[..], &[("comment", "<i>shorter"), ("once", button)]].concat();
        let response = ada.press(&review, button, &fields).await;
        changes.push(response.header("location").to_owned());
    }
    let delete = ada.open("/console/delete/app/greet").await;
    let response = ada.press(&delete, "do=propose", &[("comment", "unused")]).await;
    let delete = ada.open(response.header("location")).await;
    assert!(!delete.contains(r#"value="approve""#), "{delete}");
    let response = ada.press(&delete, "do=decline", &[]).await;
    assert!(ada.open(response.header("location")).await.contains("withdrawn by ada"));

    for path in ["/console/", "/console/changes", "/console/ns/app", "/console/e/app/greet"] {
        assert!(ben.open(path).await.contains("&lt;i&gt;shorter"), "{path}");
    }
    assert!(ben.open(&changes[1]).await.contains("automatically every 10 min"));
    let page = ben.open(&changes[0]).await;
    contains_all(
        &page,
        &["briefly</ins>", "for 1 approval", "<h1>&lt;i&gt;shorter<", "Can approve: ben"],
    );
    let rework = async |change: &str| {
        let page = ada.open(change).await;
        let link = page.split("href=\"").find(|rest| rest.starts_with("/console/edit/")).unwrap();
        ada.open(&unescaped(link.split('"').next().unwrap())).await
    };
    let review = ada.press(&rework(&changes[1]).await, "do=review", &[]).await.text();
    contains_all(&review, &["briefly", "alertname=Bad", r#"value="60""#, "Opens a chat"]);
    let response =
        ben.confirm(&page, "do=approve", &[("comment", "fine")], "Approve and apply").await;
    assert!(ben.open(response.header("location")).await.contains("approved by ben (fine)"));
    assert_eq!(node.get_as(ROOT, entry).await.json()["value"], "Greet briefly.");
    assert!(ben.open("/console/").await.contains("by ada, approved by ben"));
    assert!(ben.open(&changes[1]).await.contains("Outdated"));
    assert!(rework(&changes[1]).await.contains("will overwrite the newer changes"));

    let rollout = json!({"value": {"value": "Hi.", "from": 2, "share": 5, "steps": [5, 50]}});
    node.put_as(ROOT, "/api/v1/configs/app/rollout%2Fgreet", &rollout).await.expect(201);
    let form = "do=propose-abort&version=1&comment=enough";
    let response = ada.send(Method::POST, "/console/rollout/app/greet", form).await;
    let page = ben.open(response.header("location")).await;
    assert_contains(&page, "5% of users stop receiving its candidate value");
    ben.press(&page, "do=decline", &[]).await;
    for (button, decision) in [
        ("do=propose-abort", "do=decline"),
        ("do=propose-step", "do=approve"),
        ("do=propose-promotion", "do=decline"),
    ] {
        let page = ada.open("/console/rollout/app/greet").await;
        let response = ada.press(&page, button, &[("comment", "enough")]).await;
        let page = ben.open(response.header("location")).await;
        assert_eq!(page.contains("from 5% to 50%"), button == "do=propose-step", "{page}");
        ben.press(&page, decision, &[]).await;
    }
    node.post_as(ROOT, "/api/v1/rollouts/app/greet/pause", &json!({})).await.expect(200);
    let page = ada.open("/console/rollout/app/greet").await;
    let page = ada.press(&page, "do=propose-promotion", &[("comment", "enough")]).await.text();
    assert_contains(&page, "Propose promotion anyway");
    let response = ada.press(&page, "Propose promotion anyway", &[]).await;
    let page = ben.open(response.header("location")).await;
    contains_all(&page, &[">Paused<", "force"]);
    ben.confirm(&page, "do=approve", &[], "Approve and apply").await;
    assert_eq!(node.get_as(ROOT, entry).await.json()["value"], "Hi.");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protected_entry_offers_propose_instead_of_save() {
    let node = secured().await;
    node.put_as(ROOT, GREETING, &json!({"value": "Hi"})).await.expect(201);
    let policy = json!({"approvals": 2, "checks": ["evals"]});
    node.put_as(ROOT, "/api/v1/policies/app?env=production", &policy).await.expect(204);
    let review = async |user: &User<'_>, path| user.review(&user.open(path).await, &[]).await;

    let editor = User::signed_in(&node, &node.make_token("editor", json!({})).await.1).await;
    let page = review(&editor, "/console/edit/app/greeting?env=production").await;
    assert_eq!(actions(&page), ["propose", "propose-rollout", "edit"]);
    let policy = editor.open(&href(&page, "View the policy")).await;
    contains_all(
        &policy,
        &["rejected", "evals", "enforced", "token test editor", "Can bypass", "Can rotate secrets"],
    );
    let page = review(&editor, "/console/edit/app/greeting?env=staging").await;
    assert!(page.contains("Save to staging"));
    let report = json!({"name": "pod-1", "sdk": "test", "cluster": "", "revision": 1});
    node.put_as(ROOT, "/api/v1/clients/acme,app/1?env=production", &report).await;
    let page = review(&editor, "/console/edit/acme/greeting?env=production&kind=text").await;
    assert!(page.contains("as a layer on top of app"), "{page}");

    let admin = User::signed_in(&node, ROOT).await;
    let page = review(&admin, "/console/edit/app/greeting?env=base").await;
    assert_eq!(admin.press(&page, "do=save", &[]).await.status, 403);
    assert_eq!(admin.press(&page, "do=save", &[("bypass", "outage")]).await.status, 303);
}
