//! Decides which environment variables a stored value is allowed to set, in `run` and in `.env`
//! exports.

/// Patterns for the variables that load code, choose proxies or CAs, or redirect the CLI.
const RESTRICTED: &str = "PATH HOME SHELL IFS PS0 PS1 PS2 PS4 *OPTS PROMPT_COMMAND MAILPATH BASH_* \
    ZDOTDIR XDG_* EDITOR VISUAL PAGER BROWSER LD_* DYLD_* GCONV_PATH GLIBC_* LOCPATH NLSPATH \
    HOSTALIASES LOCALDOMAIN RES_OPTIONS NODE_* NPM_CONFIG_* npm_config_* BUN_* DENO_* PYTHON* PIP_* \
    UV_* *_CMD_ARGS PERL* RUBY* GEM_* BUNDLE_* CLASSPATH JAVA_* _JAVA_* JDK_* DOTNET_* CORECLR_* \
    LUA_* PHP* GIT_* *_PROXY *_proxy SSL* OPENSSL_* *_CA_BUNDLE GRPC_DEFAULT_SSL_* GODEBUG \
    LLM_CONFIG_*";
/// The integer variables of Bash, ksh and zsh. A shell evaluates their values as arithmetic, so
/// `x[$(command)]` runs the command however it is quoted.
const SHELL_INTEGERS: &str = "OPTIND RANDOM SRANDOM SECONDS LINENO HISTCMD HISTSIZE SAVEHIST \
    MAILCHECK TMOUT BASHPID PPID UID EUID GID EGID SHLVL COLUMNS LINES FUNCNEST JOBMAX KEYTIMEOUT \
    LISTMAX ERRNO TRY_BLOCK_*";
/// Common settings that match a restricted pattern but are harmless.
const UNRESTRICTED: [&str; 3] = ["NODE_ENV", "PYTHONUNBUFFERED", "PYTHONDONTWRITEBYTECODE"];

/// Returns true if the variable can take control of a program, and is not listed in `allowed`.
pub fn is_restricted(name: &str, allowed: &[String]) -> bool {
    if UNRESTRICTED.contains(&name) || allowed.iter().any(|allowed| allowed == name) {
        return false;
    }
    RESTRICTED.split(' ').chain(SHELL_INTEGERS.split(' ')).any(|pattern| matches(pattern, name))
}

/// Matches a name against a pattern that can contain one `*`.
pub fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => name == pattern,
    }
}
