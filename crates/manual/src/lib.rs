//! `BINARY --write-manual DIRECTORY` writes man pages and shell completions from the definition of
//! the command line. The directory gets the layout of `/usr/share`.
//!
//! This is a crate because both the server and `check` use it, and neither depends on the other.

use clap::{Command, CommandFactory};
use clap_complete::Shell;
use std::path::Path;
use std::{env, fs, io, process};

/// If `--write-manual DIRECTORY` is the only argument, writes the man pages and shell completions
/// there, and exits. The files use the name under which the binary was invoked.
pub fn write_if_asked<Cli: CommandFactory>() {
    let arguments: Vec<_> = env::args_os().collect();
    let [binary, option, directory] = &arguments[..] else { return };
    if option == "--write-manual" {
        let name = Path::new(binary).file_name().unwrap_or_default().to_string_lossy().into_owned().leak();
        if let Err(error) = write_pages_and_completions(Cli::command(), name, Path::new(directory)) {
            eprintln!("{name}: cannot write the manual to {}: {error}", directory.display());
            process::exit(1);
        }
        process::exit(0);
    }
}

fn write_pages_and_completions(command: Command, name: &'static str, directory: &Path) -> io::Result<()> {
    let command = command.name(name).bin_name(name).version(env!("CARGO_PKG_VERSION"));
    let create_subdirectory = |path| fs::create_dir_all(directory.join(path)).map(|()| directory.join(path));
    for (shell, path, file) in [
        (Shell::Bash, "bash-completion/completions", name.to_owned()),
        (Shell::Fish, "fish/vendor_completions.d", format!("{name}.fish")),
        (Shell::Zsh, "zsh/vendor-completions", format!("_{name}")),
    ] {
        // The bash generator mistakes a hyphen in the name for the start of a subcommand, so
        // replace hyphens temporarily.
        let generator_name: &str = if shell == Shell::Bash { name.replace('-', "_").leak() } else { name };
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command.clone().name(generator_name), generator_name, &mut script);
        let script = String::from_utf8_lossy(&script).replace(generator_name, name);
        let script = if shell == Shell::Zsh { patch_zsh_subcommand_completion(&command, script) } else { script };
        fs::write(create_subdirectory(path)?.join(file), script)?;
    }
    clap_mangen::generate_to(command, create_subdirectory("man/man1")?)
}

/// Patches a zsh completion script so that it completes the first word as either a subcommand or a
/// file. `clap_complete` expects a subcommand to follow the positional arguments, but our binaries
/// take either a subcommand or positional arguments.
fn patch_zsh_subcommand_completion(command: &Command, script: String) -> String {
    let name = command.get_name();
    let count = command.get_positionals().count();
    let Some((head, tail)) = script.split_once(&format!("\n\":: :_{name}_commands\"")).filter(|_| count > 0) else {
        return script;
    };
    // Remove the lines that complete positional arguments. They are the last lines of `head`, one
    // for each argument.
    let options = head.rsplitn(count + 1, '\n').last().unwrap_or(head);
    let tail = tail.replace(&format!("$line[{}]", count + 1), "$line[1]");
    format!("{options}\n\":: :{{_{name}_commands; _files}}\"{tail}")
}
