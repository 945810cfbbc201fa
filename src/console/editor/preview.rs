//! The editor's preview panel. Shows validation results and the rendered model request, without
//! calling a model.

use llm_config_service::Plan;
use llm_config_service::error::{ServiceError, Violation};
use llm_config_values::json::Tree;
use llm_config_values::template::{Prompt, render_text};
use llm_config_values::variables::{is_prompt, occurrences};
use maud::{Markup, html};
use serde_json::json;

use super::draft::{Draft, into_violations};
use super::{inputs, secrets};
use crate::parts::plan;
use crate::request::ConsoleCall;
use crate::ui::advice::{label, schema_warnings};
use crate::ui::prompt::{self, variables};
use crate::ui::value;
use crate::ui::widgets::{copyable, text};

/// Name prefix of the form fields that contain sample values.
pub(crate) const FIELDS: &str = "sample:";
/// Maximum size of a previewed value, and of the samples substituted into a prompt.
const SHOWN_BYTES_MAX: usize = 256 << 10;

pub(crate) async fn panel(
    call: &ConsoleCall,
    draft: &Draft,
    plan: &Plan,
    errors: &[Violation],
    can_write: bool,
) -> Markup {
    let json = draft.value.compact();
    let is_prompt = is_prompt(&draft.target.key, &draft.value);
    html! {
        section.pane #preview tabindex="0" aria-label="Preview" {
            div.heading {
                h2 { "Preview" }
                div.actions { button #update name="do" value="try" formaction="#preview" { "Update preview" } }
            }
            div #verdict role="status" {
                (secrets::offer(call, draft))
                @if !errors.is_empty() { div.notice.bad { (list(errors)) } }
                // Only validate on request, so that the editor still opens when there is no leader.
                @else if call.form.text("do") == "try" {
                    @if can_write { (validation_result(call, draft).await) }
                    @if let Some(outage) = plan::outages(plan).next() { (plan::notice(outage)) } @else {
                        (schema_warnings(call, &draft.target, &draft.value).await)
                        (prompt::likely_mistakes(&draft.target.key, &draft.value))
                    }
                    @for warning in plan.variable_warnings() { (plan::notice(warning)) }
                }
            }
            div #samples {
                @for (index, (name, is_list)) in variables(&draft.value).iter().filter(|_| is_prompt).enumerate() {
                    div.field.wide[*is_list] {
                        label for={ "sample" (index) } { span.sr-only { "Sample for " } var { (text(name)) } }
                        textarea id={ "sample" (index) } name={ (FIELDS) (name) } rows="1" dir="auto"
                            placeholder=(if *is_list { r#"[{"role": "user", "content": "Hi"}]"# } else { "Sample value" }) { "\n" (sample(call, name)) }
                    }
                }
            }
            div #result {
                @if json.len() > SHOWN_BYTES_MAX { p.hint { "This value is too large to preview." } }
                @else if is_prompt {
                    @match render_request(call, &draft.value, &json) {
                        Ok(text @ Tree::String(_)) => (value::render(&text)),
                        Ok(request) => {
                            (prompt::render(&request, false))
                            details { summary { "Request JSON" } (copyable("request", &request.pretty())) }
                        }
                        // The outage above quotes the text, which the renderer's error doesn't.
                        Err(_) if call.form.text("do") == "try" && plan::outages(plan).next().is_some() => {},
                        Err(reason) => p.notice.warn { "Unable to render the request: " (text(reason)) },
                    }
                } @else if Tree::parse(&json).is_some() { (value::render(&draft.value)) }
            }
        }
    }
}

async fn validation_result(call: &ConsoleCall, draft: &Draft) -> Markup {
    match draft.dry_run(call).await.map_err(into_violations) {
        Ok(()) => html! { p.notice.good[draft.schema.is_some()] { (draft.validation_result()) } },
        Err(Ok(errors)) => html! { div.notice.bad { (list(&errors)) } },
        Err(Err(ServiceError::VersionConflict { .. })) => {
            html! { p.notice.warn { "This entry was updated while you were editing. Select “Review changes” to compare." } }
        }
        Err(Err(error)) => html! { p.notice.warn { "Unable to validate: " (text(error)) } },
    }
}

/// Renders validation errors as a list of links to their fields.
pub(crate) fn list(errors: &[Violation]) -> Markup {
    html! {
        ul {
            @for error in errors {
                li { a href={ "#" (inputs::id(&error.path)) } { (text(label(&error.path))) } ": " (text(&error.message)) }
            }
        }
    }
}

fn sample<'a>(call: &'a ConsoleCall, name: &str) -> &'a str {
    call.form.text(&format!("{FIELDS}{name}"))
}

/// Renders the model request using the same code as the SDK. Variables without a sample are left
/// unsubstituted.
fn render_request(call: &ConsoleCall, prompt: &Tree, json: &str) -> Result<Tree, String> {
    let (occurrences, mut values, mut bytes) = (occurrences(prompt), Vec::new(), 0);
    for (name, is_list) in variables(prompt) {
        let sample = sample(call, &name);
        bytes += sample.len() * occurrences.iter().filter(|(used, _)| *used == name).count();
        let value = match (sample, is_list) {
            _ if bytes > SHOWN_BYTES_MAX => {
                return Err("sample values are too large to preview".into());
            }
            ("", true) => json!([{"type": "placeholder", "name": name}]),
            (list, true) => llm_config_values::json::parse(list.as_bytes())
                .map_err(|_| format!("{name} must be a JSON array of messages"))?,
            ("", false) => format!("{{{{{name}}}}}").into(),
            (text, false) => text.into(),
        };
        values.push((name, value));
    }
    if let Some(template) = prompt.as_str() {
        let text = render_text(template, &values.into_iter().collect());
        return text.map(Tree::String).map_err(|problem| problem.message);
    }
    let prompt: Prompt = serde_json::from_str(json).map_err(|_| "invalid model or parameters")?;
    let request = prompt.request(values).map_err(|problem| problem.message)?;
    Ok(Tree::parse(&request.to_string()).ok_or("request is nested too deeply")?)
}
