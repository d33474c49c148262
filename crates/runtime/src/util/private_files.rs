//! Creates files and directories that nobody but their owner may use, since they hold the values
//! of clients.
//!
//! Files have mode 0600 and directories 0700, whatever the umask says. A file created in a data
//! directory is given to the owner of that directory. Otherwise, running the node or a tool once as
//! root would leave files that the node's usual user cannot open.
//!
//! An [`Output`] is a destination whose path the user gives. A regular file appears at that path
//! only once it is complete. A pipe, a FIFO, a device or `-` (the standard output) is written to
//! directly, and never replaced by a file.

#![allow(clippy::disallowed_types, reason = "this module wraps the file system calls")]

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, DirEntry, File, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;
/// The permission bits of the group and of others.
const GROUP_AND_OTHERS_BITS: u32 = 0o077;
/// The sticky bit, which marks a directory that all users share, such as `/tmp`.
const STICKY_BIT: u32 = 0o1000;

/// The prefix of the temporary name of a [`NewFile`].
const TEMPORARY_PREFIX: &str = ".new-";
const TEMPORARY_SUFFIX: &str = ".part";

/// Returns whether `name` is the temporary name that a [`NewFile`] has until it is complete. A
/// killed process leaves such a file behind, and nothing depends on the file.
pub fn is_temporary_file_name(name: &OsStr) -> bool {
    name.to_str().is_some_and(|name| name.starts_with(TEMPORARY_PREFIX) && name.ends_with(TEMPORARY_SUFFIX))
}

/// Creates the directory `path` with its missing parents. Each gets the owner of its parent.
pub fn create_directory(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    let parent = parent_directory(path);
    create_directory(parent)?;
    match DirBuilder::new().mode(DIRECTORY_MODE).create(path) {
        Ok(()) => {
            copy_file_owner(&File::open(path)?, &fs::metadata(parent)?);
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        created => created,
    }
}

/// Opens or creates the file `path` in a data directory, according to `options`. Afterwards only
/// the file's owner may access it, even if it existed with wider permissions.
pub fn open(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options.mode(FILE_MODE).open(path)?;
    make_private(&file, path)?;
    Ok(file)
}

/// Restricts the files in the directory `path` to the directory's owner. Only files whose names the
/// predicate `ours` accepts are changed. If the directory contains no other files, it is restricted
/// too, unless all users share it, like `/tmp`.
///
/// This repairs files that an earlier release or another user created. Files that this process may
/// not change stay as they are.
pub fn adopt(path: &Path, ours: impl Fn(&str) -> bool) -> io::Result<()> {
    let mut has_only_our_files = true;
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if !entry.file_name().to_str().is_some_and(&ours) {
            has_only_our_files = false;
        } else if entry.file_type()?.is_file()
            && let Ok(file) = File::open(entry.path())
        {
            match make_private(&file, &entry.path()) {
                // The file may have been deleted meanwhile: several nodes may write their traces to
                // this directory, and each deletes its oldest files.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                made => made?,
            }
        }
    }
    let directory = File::open(path)?;
    let mode = directory.metadata()?.mode();
    if has_only_our_files && mode & GROUP_AND_OTHERS_BITS != 0 && mode & STICKY_BIT == 0 {
        // Ignore a failure: only the directory's owner may change its mode.
        let _ = directory.set_permissions(Permissions::from_mode(DIRECTORY_MODE));
    }
    Ok(())
}

/// Returns the name of a file in the directory `path` whose owner differs from the directory's.
pub fn file_of_another_owner(path: &Path) -> Option<String> {
    let owner = fs::metadata(path).ok()?.uid();
    let foreign = |entry: DirEntry| {
        let metadata = entry.metadata().ok()?;
        (metadata.is_file() && metadata.uid() != owner).then(|| entry.file_name().to_string_lossy().into_owned())
    };
    fs::read_dir(path).ok()?.flatten().find_map(foreign)
}

/// Makes `file`, which was opened at `path`, private to the owner of its directory.
fn make_private(file: &File, path: &Path) -> io::Result<()> {
    let entry = path.symlink_metadata()?;
    let opened = file.metadata()?;
    // Check that `path` is the opened file itself and not a symbolic link to it. A link may lead to
    // another user's file, whose owner and mode must not be changed.
    let is_here = (entry.dev(), entry.ino()) == (opened.dev(), opened.ino());
    if !is_here || !opened.is_file() || opened.nlink() > 1 {
        return Ok(());
    }
    if opened.mode() & GROUP_AND_OTHERS_BITS != 0 {
        // Ignore a failure: only the file's owner may change its mode, and some file systems do not
        // support modes.
        let _ = file.set_permissions(Permissions::from_mode(FILE_MODE));
    }
    copy_file_owner(file, &fs::metadata(parent_directory(path))?);
    Ok(())
}

/// Changes the owner of `file` to that of `source`. Does nothing unless the process is root and the
/// file system supports ownership.
fn copy_file_owner(file: &File, source: &Metadata) {
    if file.metadata().is_ok_and(|metadata| metadata.uid() != source.uid()) {
        let _ = fchown(file, Some(source.uid()), Some(source.gid()));
    }
}

/// Returns the directory that contains `path`.
fn parent_directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// A file that is written under a temporary name in its target directory, and renamed when
/// complete. Dropping it earlier deletes it.
#[derive(Debug)]
pub struct NewFile {
    temporary: NamedTempFile,
    path: PathBuf,
}

impl NewFile {
    /// Creates a temporary file that will become `path` in a data directory.
    pub fn in_data_directory(path: &Path) -> io::Result<NewFile> {
        let file = NewFile::create_temporary_beside_path(path)?;
        copy_file_owner(file.as_file(), &fs::metadata(parent_directory(path))?);
        Ok(file)
    }

    /// Creates a temporary file that will be renamed to `path`, a path given by the user. If a file
    /// already exists there, the new file gets the same owner.
    pub fn create_for_user_given_path(path: &Path) -> io::Result<NewFile> {
        // Keep a symbolic link, and replace the file that it points to.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.into());
        let file = NewFile::create_temporary_beside_path(&path)?;
        if let Ok(replaced) = path.symlink_metadata() {
            copy_file_owner(file.as_file(), &replaced);
        }
        Ok(file)
    }

    fn create_temporary_beside_path(path: &Path) -> io::Result<NewFile> {
        let temporary = tempfile::Builder::new()
            .prefix(TEMPORARY_PREFIX)
            .suffix(TEMPORARY_SUFFIX)
            .tempfile_in(parent_directory(path))?;
        Ok(NewFile { temporary, path: path.into() })
    }

    /// Returns the underlying file, which is open for reading and writing.
    pub fn as_file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Syncs the file and renames it. If the target exists, this fails unless `may_replace` is set.
    pub fn finish(self, may_replace: bool) -> io::Result<()> {
        let NewFile { temporary, path } = self;
        temporary.as_file().sync_all()?;
        if may_replace { temporary.persist(&path) } else { temporary.persist_noclobber(&path) }?;
        // Sync the directory, so that the new name survives a power cut too.
        File::open(parent_directory(&path))?.sync_all()
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.temporary.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.temporary.flush()
    }
}

/// The destination of a command's output.
pub enum Output {
    /// The standard output, a pipe, a FIFO or a device. It gets the bytes as they come.
    Stream(Box<dyn Write + Send>),
    /// A regular file, which appears at its path only once it is complete.
    File(NewFile),
}

impl Output {
    /// Opens `path` for writing. The path `-` means the standard output.
    ///
    /// Opening a FIFO blocks until it has a reader.
    pub fn open(path: &Path) -> io::Result<Output> {
        if path == Path::new("-") {
            return Ok(Output::Stream(Box::new(io::stdout())));
        }
        if Output::is_stream(path) {
            return Ok(Output::Stream(Box::new(OpenOptions::new().write(true).open(path)?)));
        }
        NewFile::create_for_user_given_path(path).map(Output::File)
    }

    /// Whether `path` is written to directly, instead of being replaced by a new file.
    pub fn is_stream(path: &Path) -> bool {
        // These paths refer to open descriptors of this process, which may be regular files.
        let descriptors = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"];
        path == Path::new("-")
            || descriptors.iter().any(|descriptor| path.starts_with(descriptor))
            || fs::metadata(path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::fs::{chown, symlink};
    use std::process::Command;

    const OTHER_USER: u32 = 54321;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn files_and_directories_are_made_private_whatever_their_mode_was() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("a/b");
        create_directory(&directory).unwrap();
        create_directory(&directory).unwrap();
        assert_eq!((mode(&root.path().join("a")), mode(&directory)), (0o700, 0o700));
        let file = directory.join("file");
        fs::write(&file, "x").unwrap();
        for path in [&file, &directory] {
            fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
        }
        fs::write(directory.join("of-the-operator"), "x").unwrap();
        let ours = |name: &str| name == "file";
        adopt(&directory, ours).unwrap();
        assert_eq!((mode(&file), mode(&directory)), (0o600, 0o755), "a directory with other files keeps its mode");
        fs::remove_file(directory.join("of-the-operator")).unwrap();
        adopt(&directory, ours).unwrap();
        assert_eq!(mode(&directory), 0o700);
        fs::set_permissions(&directory, Permissions::from_mode(0o1777)).unwrap();
        adopt(&directory, ours).unwrap();
        assert_eq!(mode(&directory), 0o777, "a sticky directory keeps its mode, even if it holds only our files");
        open(OpenOptions::new().create(true).write(true), &directory.join("another")).unwrap();
        assert_eq!(mode(&directory.join("another")), 0o600);
    }

    #[test]
    fn files_of_root_belong_to_the_owner_of_the_directory_and_links_are_left_alone() {
        let root = tempfile::tempdir().unwrap();
        if chown(root.path(), Some(OTHER_USER), Some(OTHER_USER)).is_err() {
            let _ = writeln!(io::stderr(), "SKIPPED: only root can give files away");
            return;
        }
        let owner = |path: &Path| fs::symlink_metadata(path).unwrap().uid();
        let directory = root.path().join("data");
        let elsewhere = root.path().join("elsewhere");
        create_directory(&directory).unwrap();
        fs::write(&elsewhere, "of root").unwrap();
        symlink(&elsewhere, directory.join("link")).unwrap();
        fs::hard_link(&elsewhere, directory.join("hard")).unwrap();
        for name in ["new", "link", "hard"] {
            open(OpenOptions::new().create(true).append(true), &directory.join(name)).unwrap();
        }
        let mut replaced = NewFile::in_data_directory(&directory.join("new")).unwrap();
        replaced.write_all(b"x").unwrap();
        replaced.finish(true).unwrap();
        assert_eq!((owner(&directory), owner(&directory.join("new")), owner(&elsewhere)), (OTHER_USER, OTHER_USER, 0));
    }

    #[test]
    fn a_regular_file_appears_when_it_is_complete_and_a_fifo_is_written_to() {
        let root = tempfile::tempdir().unwrap();
        let [file, link, fifo] = ["file", "link", "fifo"].map(|name| root.path().join(name));
        symlink(&file, &link).unwrap();
        fs::write(&file, "old").unwrap();
        let Output::File(mut new) = Output::open(&link).unwrap() else { panic!("it is a file") };
        new.write_all(b"new").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"old");
        new.finish(true).unwrap();
        assert_eq!((fs::read(&file).unwrap(), mode(&file)), (b"new".to_vec(), 0o600));
        assert!(link.symlink_metadata().unwrap().is_symlink(), "the link stays");
        let Output::File(new) = Output::open(&file).unwrap() else { panic!("it is a file") };
        assert_eq!(new.finish(false).unwrap_err().kind(), ErrorKind::AlreadyExists);

        assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
        let reader = {
            let fifo = fifo.clone();
            std::thread::spawn(move || {
                let mut text = String::new();
                File::open(fifo).unwrap().read_to_string(&mut text).map(|_| text)
            })
        };
        let Output::Stream(mut stream) = Output::open(&fifo).unwrap() else { panic!("it is a stream") };
        stream.write_all(b"through").unwrap();
        drop(stream);
        assert_eq!(reader.join().unwrap().unwrap(), "through");
        assert!(Output::is_stream(Path::new("-")) && Output::is_stream(Path::new("/dev/null")));
        assert!(!Output::is_stream(&file) && !Output::is_stream(Path::new("/dev/shm/file")));
    }
}
