// The buttons in the header that open a dialog, and what the dialogs have in common.

/** The dialogs by their IDs: whether this page has one, and what prepares it once it is open. */
const DIALOGS = {
  question: {isOffered: () => data.about.questions, prepare: prepareQuestion},
  graph: {isOffered: () => data.about.questions && !data.trace, prepare: prepareGraph},
  own: {isOffered: () => data.about.own, prepare: prepareBounds},
  save: {isOffered: () => !data.trace, prepare: prepareSave},
};

/** All dialogs need the server, so a page that is a file has none. */
function showDialogButtons() {
  for (const [id, {isOffered}] of Object.entries(DIALOGS)) $(`open-${id}`).hidden = Boolean(given) || !isOffered();
}

function openDialog(id) {
  pause();
  hideTip();
  $(id).showModal();
  DIALOGS[id].prepare();
}

/** The shown state in words. A search begins after the script, also if an earlier step is shown. */
function origin() {
  if (at < scripted()) return 'the end of the script';
  return first() + at ? `the state after step ${numberOf(at)}` : 'the first state';
}

/** Asks the server. A failure becomes an answer with an `error`, as the server's own are. */
const answerTo = (path, query) =>
  fetched(`${path}?${new URLSearchParams(query)}`).catch(({message}) => ({error: capital(message)}));

/** Writes to a dialog's line of status. The server's errors have several lines, with columns. */
function report(id, text, isError = false) {
  fill($(id), isError ? make('pre', {class: 'error'}, text) : text);
}

const counted = (count, one, many = `${one}s`) => `${count.toLocaleString('en')} ${count === 1 ? one : many}`;
