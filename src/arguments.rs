//! Parses the command line of a binary, so that data is not taken for a request for help, and `~`
//! in a path is the home directory.
//!
//! `clap` prints the help and exits with 0 at the first word that begins with `-h`. A script that
//! stores the password `-hunter2` would believe that it was stored.

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{ArgMatches, Command, Parser};
use std::any::TypeId;
use std::ffi::OsString;
use std::path::PathBuf;

/// The options that print a text instead of running the command.
const HELP: [&str; 4] = ["-h", "-V", "--help", "--version"];

/// Like [`Parser::parse`], but exits with 2 if a word that asks for help may be data.
pub fn parse<Cli: Parser>() -> Cli {
    command_manual::write_if_asked::<Cli>();
    let words: Vec<OsString> = std::env::args_os().collect();
    let matches = with_home(Cli::command()).try_get_matches_from(&words);
    matches.and_then(|matches| Cli::from_arg_matches(&matches)).unwrap_or_else(|error| {
        if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) && may_be_data::<Cli>(&words) {
            // The word is not shown, since it may be a secret.
            let why = "an argument looks like a request for help or for the version, but may be data; nothing was done\n\n  \
                       tip: put data that begins with '-' after '--', or join it to its option with '='\n  \
                       tip: for help, put '--help' alone after the name of the command\n";
            clap::Error::raw(ErrorKind::UnknownArgument, why).exit();
        }
        error.exit()
    })
}

/// Lets [`crate::typed::path`] read every path of `command` and its subcommands.
fn with_home(command: Command) -> Command {
    command.mut_subcommands(with_home).mut_args(|argument| {
        if argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            argument.value_parser(PathBufValueParser::new().map(crate::typed::path))
        } else {
            argument
        }
    })
}

/// Whether the first of `words` that asks for help may have been meant as data.
fn may_be_data<Cli: Parser>(words: &[OsString]) -> bool {
    let asks = |word: &OsString| HELP.iter().any(|option| word.as_encoded_bytes().starts_with(option.as_bytes()));
    let Some(at) = (1..words.len()).find(|at| asks(&words[*at])) else { return false };
    let is_last_and_exact = at + 1 == words.len() && HELP.iter().any(|option| words[at] == *option);
    // What would a plain word mean in its place?
    let mut command = Cli::command();
    match command.try_get_matches_from_mut(words[..at].iter().chain([&"x".into()])) {
        Err(error) => error.kind() != ErrorKind::InvalidSubcommand && !is_last_and_exact,
        // `kv get --help` must stay a request for help.
        Ok(matches) => !(is_last_and_exact && (at == 1 || has_one_operand(&command, &matches, &words[at - 1]))),
    }
}

/// Whether the innermost subcommand is called `name`, and has exactly one operand.
fn has_one_operand(command: &Command, matches: &ArgMatches, name: &OsString) -> bool {
    if let Some((inner, matches)) = matches.subcommand() {
        return command.find_subcommand(inner).is_some_and(|inner| has_one_operand(inner, matches, name));
    }
    let operands = command.get_positionals().filter_map(|operand| matches.get_raw(operand.get_id().as_str()));
    name == command.get_name() && operands.flatten().count() == 1
}
