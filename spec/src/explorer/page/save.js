// The dialog that saves the path up to the shown state as a file.

function prepareSave() {
  const name = (data.story?.name ?? data.about.scope).replace(/[^\w-]+/g, '-');
  const steps = links(at);
  $('save-what').textContent = `The file has the path up to ${origin()}.`;
  const link = (format, extension, use) => {
    const href = `walk/save?${new URLSearchParams({steps: steps.join('/'), format})}`;
    const download = `${name}.${extension}`;
    return [make('a', {href, download, onclick: () => $('save').close()}, download), make('span', {}, use)];
  };
  fill(
    $('formats'),
    link('path', 'path', 'A line for each step. “check FILE” runs it again, and “check explore FILE” opens it.'),
    link('html', 'html', 'This page with these steps. It needs no server.'),
    link('mermaid', 'mmd', 'A sequence diagram in Mermaid, for an issue or a document.'),
  );
  $('formats').firstChild.focus();
}
