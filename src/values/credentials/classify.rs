//! Decides whether a value is a credential, a reference to one, or text.
//!
//! A value with the [format](super::shapes) of a credential is one under any name. Otherwise, its
//! name decides how much the value must look like one.

use super::shapes::{
    has_credential_format, is_file_path, is_prose, is_random, is_reference, is_url, is_variable,
    without_scheme,
};
use crate::variables::PREFIX;

/// Name suffixes that indicate a credential, in lowercase and without separators.
const CREDENTIAL_NAMES: &str = "apikey apikeys secret secretkey accesskey masterkey privatekey \
    saltkey encryptionkey signingkey subscriptionkey licensekey password passwd passphrase \
    accesstoken apitoken authtoken bearertoken bottoken refreshtoken sessiontoken authvalue \
    authorization";
/// Name suffixes of the settings that select a Kubernetes Secret, or one of its keys.
const SELECTOR_NAMES: &str = "tlssecret sslsecret certsecret pullsecret keysecret passwordsecret \
    passwordkey passwordsecretkey";
/// The usual suffixes of a Kubernetes Secret's own name.
const SECRET_OBJECT_SUFFIXES: &str = "-tls -certs -creds -credentials -secrets";
/// Providers whose `…_KEY` or `…_TOKEN` is a credential.
const PROVIDERS: &str = "anthropic aws azure bedrock claude cohere deepseek discord fireworks \
    gemini github google groq hf huggingface mistral openai openrouter perplexity pinecone \
    replicate slack telegram together xai";
/// Words that make a `…_KEY` or `…_TOKEN` an identifier, as in `prompt_cache_key`.
const IDENTIFIER_WORDS: &str = "anon cache idempotency object partition pub public publishable \
    routing site sitekey sort";
/// Words in the names of user interface messages, as in `forgot_password`.
const MESSAGE_WORDS: &str = "ask change confirm enter error forgot hide incorrect invalid label \
    missing prompt reset show ui wrong";
/// Words that make a `…_PASS` a step instead of a password.
const STEP_WORDS: &str = "on first second last single multi";
/// Values that turn a feature on or off.
const SETTING_VALUES: &str =
    "true false null none yes no on off enabled disabled required optional";

/// A shorter salt is more likely a setting, such as `v2`.
const SALT_LENGTH_MIN: usize = 6;
/// A shorter number is more likely a setting than a PIN.
const PIN_LENGTH_MIN: usize = 3;
/// The length of the shortest credential that needs no name, such as `x://:y@z`.
const FORMAT_LENGTH_MIN: usize = 8;
const LOGIN_TOKEN_LENGTH_MIN: usize = 20;
/// More words than a passphrase has.
const SENTENCE_WORDS_MIN: usize = 13;

/// What a value is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// An API key, a password or a value that contains one, such as a database URL.
    Credential,
    /// A placeholder that another tool resolves, such as `${OPENAI_API_KEY}`.
    Reference,
    /// Anything else, including prose that mentions a credential.
    Text,
}

/// Classifies the string value of the entry `key`.
#[must_use]
pub fn classify(key: &str, text: &str) -> Kind {
    // Applications can't render a masked prompt, and its `{{variables}}` aren't references.
    if key.starts_with(PREFIX) {
        return Kind::Text;
    }
    if is_guessed_credential(key, text) {
        return Kind::Credential;
    }
    Name::of(key).classify(text)
}

/// Returns true if an entry counts as a credential although it could also be a setting or a reference,
/// as for the name `NEO4J_AUTH` or the password `$ECRET_1`.
///
/// These cases don't count in a nested field. An import rejects a nested credential, because it can't
/// become a secret, so a wrong guess would fail the import.
pub(crate) fn is_guessed_credential(key: &str, text: &str) -> bool {
    // A password can start with `$` too. A variable that has a credential is named like one.
    if let Some(name) = text.strip_prefix('$')
        && is_variable(name)
        && Name::of(name) == Name::Other
    {
        return !key.starts_with(PREFIX) && Name::of(key).implies_credential(text);
    }
    let lowercase = key.to_ascii_lowercase();
    let words: Vec<&str> = lowercase.split(['_', '-', '.', '/']).collect();
    let is_match = match words.as_slice() {
        [.., "secret", "key", "base"] => true,
        [.., "salt"] => text.len() >= SALT_LENGTH_MIN && !text.contains(' '),
        // Neo4j expects `user/password`, which is a path under any other name.
        [.., "neo4j", "auth"] => text.contains('/'),
        [.., "auth"] => is_login(text),
        _ => false,
    };
    is_match
        && !key.starts_with(PREFIX)
        && !is_setting(text)
        && !matches!(text, "default" | "random")
        && Name::of(key).classify(text) == Kind::Text
}

/// What a name says about its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Name {
    /// The value is a credential, as for `DB_PASSWORD`.
    Credential,
    /// The value is a credential unless it is a message about one, as for `password`.
    CredentialOrMessage,
    /// The value is a credential unless it is any prose, as for `reset_password`.
    CredentialOrProse,
    /// The value is a credential unless it is a number, as for `HF_TOKEN` but not `OPENAI_MAX_TOKEN`.
    ProviderKey,
    /// The value is a credential if it looks random, as for `SERVICE_KEY` but not `EOS_TOKEN`.
    Key,
    /// The value is a list of HTTP headers.
    Headers,
    /// The value is an address that can start with a key, as for `SENTRY_DSN`.
    Dsn,
    Other,
}

impl Name {
    pub(super) fn of(name: &str) -> Self {
        let name = name.trim_end_matches(|char: char| char.is_ascii_digit() || char == '_');
        let name = name.rsplit('.').next().unwrap_or(name);
        let words = words(name);
        let joined = words.concat();
        let ends_with = |list: &str| list.split(' ').any(|suffix| joined.ends_with(suffix));
        let has_word = |list: &str| words.iter().any(|word| is_listed(word, list));
        // Helm values are in camel case. A variable such as `API_KEY_SECRET` has the secret itself.
        let is_variable = !name.contains(|char: char| char.is_ascii_lowercase());
        let is_selector = has_word("existing") || ends_with(SELECTOR_NAMES);
        let is_abbreviated =
            words.last().is_some_and(|word| is_listed(word, "pass pwd")) && !has_word(STEP_WORDS);

        if is_selector && !is_variable {
            Self::Key
        } else if ends_with(CREDENTIAL_NAMES) || is_abbreviated {
            if has_word(MESSAGE_WORDS) {
                Self::CredentialOrProse
            } else if is_variable {
                Self::Credential
            } else {
                Self::CredentialOrMessage
            }
        } else if ends_with("key token") {
            if has_word(IDENTIFIER_WORDS) || joined.contains("public") {
                Self::Other
            } else if has_word(PROVIDERS) || joined.contains("openai") {
                Self::ProviderKey
            } else {
                Self::Key
            }
        } else if ends_with("credential credentials") {
            Self::Key
        } else if ends_with("headers") {
            Self::Headers
        } else if ends_with("dsn") {
            Self::Dsn
        } else {
            Self::Other
        }
    }

    /// Like [`Self::classify`], but faster for the many tiny items that a value can have.
    pub(super) fn is_credential(self, text: &str) -> bool {
        let is_candidate = self != Self::Other || text.len() >= FORMAT_LENGTH_MIN;
        is_candidate && self.classify(text) == Kind::Credential
    }

    /// Classifies a string, or the literal of a number, that has this name.
    fn classify(self, text: &str) -> Kind {
        if has_credential_format(text) {
            Kind::Credential
        } else if is_reference(text) {
            Kind::Reference
        } else if self.implies_credential(text) {
            Kind::Credential
        } else {
            Kind::Text
        }
    }

    fn implies_credential(self, text: &str) -> bool {
        match self {
            Self::Credential => could_be_password(text),
            Self::CredentialOrMessage => could_be_password(text) && !is_message(text),
            Self::CredentialOrProse => could_be_password(text) && !is_prose(text),
            Self::ProviderKey => {
                could_be_password(text) && !is_prose(text) && text.parse::<f64>().is_err()
            }
            Self::Key => is_random(without_scheme(text)) && !is_url(text) && !is_file_path(text),
            Self::Headers => {
                let headers = text.to_ascii_lowercase();
                ["authorization=", "key=", "token="].iter().any(|name| headers.contains(name))
            }
            Self::Dsn => text.contains('@'),
            Self::Other => false,
        }
    }
}

/// Splits a name in snake, kebab or camel case into lowercase words.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lowercase = false;
    for char in name.chars() {
        if char.is_ascii_uppercase() && follows_lowercase {
            spaced.push(' ');
        }
        follows_lowercase = char.is_ascii_lowercase();
        spaced.push(if char.is_ascii_alphanumeric() { char.to_ascii_lowercase() } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

fn is_listed(word: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word))
}

fn is_setting(text: &str) -> bool {
    text.trim().is_empty() || is_listed(text, SETTING_VALUES)
}

/// Returns false for the values that are something else, even under a name such as `password`.
fn could_be_password(text: &str) -> bool {
    let is_small_number = text.len() < PIN_LENGTH_MIN && text.parse::<f64>().is_ok();
    let is_secret_object = SECRET_OBJECT_SUFFIXES.split(' ').any(|end| text.ends_with(end));
    !(is_setting(text) || is_small_number || is_secret_object || is_url(text) || is_file_path(text))
}

/// Distinguishes a message from a passphrase, which also consists of words.
fn is_message(text: &str) -> bool {
    if !is_prose(text) {
        return false;
    }
    let is_about_credentials =
        words(text).iter().any(|word| is_listed(word, "api password key keys token secret"));
    is_about_credentials
        || !text.is_ascii()
        || text.contains("{{")
        || text.split_whitespace().count() >= SENTENCE_WORDS_MIN
}

/// Returns true for `user:password` or a token, as opposed to a method's name or an address.
fn is_login(text: &str) -> bool {
    if let Some((user, password)) = text.split_once(':') {
        let is_user = user.chars().all(|char| char.is_ascii_alphanumeric() || "-_".contains(char));
        let is_address = password.contains('/') || password.parse::<u16>().is_ok();
        return is_user && !is_address && !password.is_empty() && !password.contains(' ');
    }
    let token = without_scheme(text);
    token.len() >= LOGIN_TOKEN_LENGTH_MIN
        && token.contains(|char: char| char.is_ascii_digit())
        && token.chars().all(|char| char.is_ascii_alphanumeric() || "+=".contains(char))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_kind(kind: Kind, lines: &[&str]) {
        for line in lines {
            let (key, text) = line.split_once('=').unwrap();
            assert_eq!(classify(key, text), kind, "{line}");
        }
    }

    #[test]
    fn recognizes_credentials_by_name() {
        let lines = [
            "OPENAI_API_KEY=x",
            "OPENAI_API_KEY_2=x",
            "client.apiKey=x",
            "AZURE_OPENAI_KEY=abc",
            "HF_TOKEN=abc",
            "DB_PASS=hunter",
            "REDIS_PASSWORD=1234",
            "DB_PASSWORD=$ecret",
            "DB_PASSWORD=$ECRET_1",
            "DB_PASSWORD=/x9Kq/2mZp",
            "DB_PASSWORD=$2b$10$abc",
            "password=My dog has fleas!",
            "SECRET_KEY=A very secret key",
            "SMTP_PASSWORD=abcd efgh ijkl mnop",
            "RESET_PASSWORD=hunter",
            "TWITTER_API_KEY_SECRET=abc",
            "AWS_SECRET_ACCESS_KEY=/K7MDENG/bPxRfiCY0123456789abcdefEXAMPLE",
            "Authorization=Bearer x",
            "OTEL_EXPORTER_OTLP_HEADERS=Authorization=Bearer x",
            "SENTRY_DSN=https://abc@sentry.example/1",
            "SERVICE_KEY=0123456789abcdef0123456789abcdef",
            "SERVICE_TOKEN=123e4567-e89b-12d3-a456-426614174000",
        ];
        assert_kind(Kind::Credential, &lines);
    }

    #[test]
    fn recognizes_credentials_by_format() {
        let lines = [
            "ROUTER=sk-or-v1-0123456789abcdef",
            "Helicone-Auth=Bearer sk-helicone-0123456789abcdefgh",
            "X-Upstream=bearer 0123456789abcdef0123456789abcdef",
            "DB=postgres://me:hunter@db/x",
            "DB=postgres://me:hunter@${HOST}/x",
            "DB=jdbc:mysql://db/x?user=me&password=hunter",
            "DB=Data Source=db;User Id=me;Password=hunter",
            "MIGRATE=psql postgres://me:hunter@db/x",
            "ROUTER=${ROUTER_KEY:-sk-or-v1-0123456789abcdef}",
            "VERTEX={\"private_key\": \"-----BEGIN PRIVATE KEY-----\"}",
            "SIGNER=-----BEGIN RSA PRIVATE KEY-----\nabc\n-----END RSA PRIVATE KEY-----\n",
        ];
        assert_kind(Kind::Credential, &lines);
    }

    #[test]
    fn recognizes_references() {
        let lines = [
            "api_key=${OPENAI_API_KEY}",
            "api_key=${openai.key}",
            "api_key=${OPENAI_API_KEY:-}",
            "api_key=$OPENAI_API_KEY",
            "api_key=$(OPENAI_API_KEY)",
            "api_key=%OPENAI_API_KEY%",
            "api_key={{env.OPENAI_API_KEY}}",
            "api_key=${{ secrets.OPENAI_API_KEY }}",
            "api_key=<%= ENV['KEY'] %>",
            "api_key=os.environ/OPENAI_API_KEY",
            "api_key=env:OPENAI_API_KEY",
            "api_key=!ENV OPENAI_API_KEY",
            "api_key=OPENAI_API_KEY",
            "api_key=<your-api-key>",
            "api_key=@format {env[OPENAI_API_KEY]}",
            "api_key=ENC[AES256_GCM,data:Tr7o=,type:str]",
            "api_key=op://production/openai/key",
            "Authorization=Bearer {{ env.TOKEN }}",
            "Authorization=Bearer os.environ/TOKEN",
            "OTEL_HEADERS=Authorization=Bearer ${TOKEN}",
            "DB=postgres://me:${DB_PASSWORD}@db/x",
            "DB=postgres://me:$DB_PASSWORD@db/x",
            "DB=Data Source=db;Password=${DB_PASSWORD}",
            "LANGFUSE_SALT=${LANGFUSE_SALT}",
        ];
        assert_kind(Kind::Reference, &lines);
    }

    #[test]
    fn prose_and_prompts_are_text() {
        let lines = [
            "instructions=Write a URL such as postgres://user:password@host/db",
            "instructions=Never print text after -----BEGIN PRIVATE KEY----- to the user.",
            "instructions=Run the script in ${HOME} first.",
            "greeting={{greeting}}, {{name}}",
            "forgot_password=Click Reset to choose a new password.",
            "forgotPassword=Need help?",
            "password=请输入密码",
            "api_key=Your API key",
            "prompt/reset_password=Hi",
            "prompt/url=postgres://user:password@host/db",
            "prompt/echo={{question}}",
        ];
        assert_kind(Kind::Text, &lines);
    }

    #[test]
    fn settings_that_resemble_credentials_are_text() {
        let lines = [
            "OPENAI_API_KEY=",
            "OPENAI_MAX_TOKEN=4096",
            "EOS_TOKEN=<|end_of_text_marker_1|>",
            "SORT_KEY=created_at",
            "FLAG_KEY=support-assistant-v2",
            "prompt_cache_key=support-assistant-v2",
            "prompt_cache_key=0123456789abcdef0123456789abcdef",
            "LOCALE=sk-SK",
            "MODEL=xai-grok-2-vision-1212",
            "USE_SECRET=true",
            "ALLOW_EMPTY_PASSWORD=yes",
            "LANGFUSE_PUBLIC_KEY=pk-lf-0123456789abcdef0123",
            "GOOGLE_APPLICATION_CREDENTIALS=/run/secrets/key.json",
            "PRIVATE_KEY=/etc/tls/server.key",
            "on_pass=allow",
            "PROXY_PASS=http://backend:8080",
            "DB=postgres://me:@db/x",
            "existingSecret=grafana-admin",
            "tlsSecret=shop",
            "secret=etcd-client-tls",
            "passwordSecretKey=redis-password",
            "plan=Basic plan",
        ];
        assert_kind(Kind::Text, &lines);
    }
}
