//! Parses the command line of a binary with `clap`, with two changes: data is never mistaken for a
//! request for help, and `~` in a path expands to the home directory.
//!
//! `clap` prints the help and exits with status 0 at the first argument that begins with `-h`. A
//! script that stores the password `-hunter2` would then assume that the write succeeded.

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{ArgMatches, Command, Parser};
use std::any::TypeId;
use std::ffi::OsString;
use std::path::PathBuf;

/// The options that print a text instead of running the command.
const HELP_OPTIONS: [&str; 4] = ["-h", "-V", "--help", "--version"];

/// Parses the command line like [`Parser::parse`]. Exits with status 2 if an argument is ambiguous,
/// because it could be either a help option or data, such as the password `-hunter2`.
pub fn parse<Cli: Parser>() -> Cli {
    command_manual::write_if_asked::<Cli>();
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let matches = with_tilde_expansion(Cli::command()).try_get_matches_from(&arguments);
    matches.and_then(|matches| Cli::from_arg_matches(&matches)).unwrap_or_else(|error| {
        if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) && help_option_may_be_data::<Cli>(&arguments) {
            // The message does not show the argument, since it may be a secret.
            let why = "an argument looks like a request for help or for the version, but may be data; nothing was done\n\n  \
                       tip: put data that begins with '-' after '--', or join it to its option with '='\n  \
                       tip: for help, put '--help' alone after the name of the command\n";
            clap::Error::raw(ErrorKind::UnknownArgument, why).exit();
        }
        error.exit()
    })
}

/// Makes every path argument of `command` and its subcommands expand `~`, with
/// [`crate::typed::path`].
fn with_tilde_expansion(command: Command) -> Command {
    command.mut_subcommands(with_tilde_expansion).mut_args(|argument| {
        if argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            argument.value_parser(PathBufValueParser::new().map(crate::typed::path))
        } else {
            argument
        }
    })
}

/// Finds the first argument that begins like a help or version option, and returns whether it may
/// have been meant as data instead, such as the password `-hunter2`.
fn help_option_may_be_data<Cli: Parser>(arguments: &[OsString]) -> bool {
    let asks_for_help =
        |word: &OsString| HELP_OPTIONS.iter().any(|option| word.as_encoded_bytes().starts_with(option.as_bytes()));
    let Some(at) = (1..arguments.len()).find(|at| asks_for_help(&arguments[*at])) else { return false };
    let is_last_and_exact = at + 1 == arguments.len() && HELP_OPTIONS.iter().any(|option| arguments[at] == *option);
    // Replace the argument with an ordinary word and parse again, to see whether the command
    // accepts data at this position.
    let mut command = Cli::command();
    match command.try_get_matches_from_mut(arguments[..at].iter().chain([&"x".into()])) {
        Err(error) => error.kind() != ErrorKind::InvalidSubcommand && !is_last_and_exact,
        // An exact `--help` directly after the name of a command, as in `kv get --help`, is a
        // request for help, even though data would be valid there.
        Ok(matches) => {
            !(is_last_and_exact && (at == 1 || is_subcommand_with_one_operand(&command, &matches, &arguments[at - 1])))
        }
    }
}

/// Returns whether the innermost subcommand is called `name` and has exactly one operand.
fn is_subcommand_with_one_operand(command: &Command, matches: &ArgMatches, name: &OsString) -> bool {
    if let Some((inner, matches)) = matches.subcommand() {
        return command
            .find_subcommand(inner)
            .is_some_and(|inner| is_subcommand_with_one_operand(inner, matches, name));
    }
    let operands = command.get_positionals().filter_map(|operand| matches.get_raw(operand.get_id().as_str()));
    name == command.get_name() && operands.flatten().count() == 1
}
