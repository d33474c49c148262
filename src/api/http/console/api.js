// Requests to the node that serves this page, with the reader's token.

import {$} from './elements.js';

/** The node answers sooner than this, also in a stream, unless it hangs. */
const SILENCE_MS = 8000;
const QUORUM_MS = 2000;
/** After a read has found no quorum, reads are local for this long. */
const LOCAL_MS = 10000;
let localUntil = 0;

/** The ID of a lease has 64 bits. It stays text if a number cannot hold it. */
const parse = (text) => JSON.parse(text, (_, value, context) =>
  (Number.isInteger(value) && !Number.isSafeInteger(value) ? context.source : value));
const errorOf = (body, status) => Object.assign(new Error(body.error ?? `the answer has status ${status}`), {status, body});

function send(path, parameters, options) {
  const query = Object.entries(parameters).map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join('&');
  const headers = sessionStorage.token ? {authorization: `Bearer ${sessionStorage.token}`} : {};
  return fetch(`${path}${query && '?'}${query}`, {...options, headers, redirect: 'error'});
}

/** The body of the answer. An error has its `status` and `body`, or 0 and nothing. */
export async function ask(path, parameters = {}, content = undefined, method = content ? 'POST' : 'GET') {
  const signal = AbortSignal.timeout(Math.max(SILENCE_MS, (parameters.timeout_ms ?? 0) + 1000));
  const options = {method, body: JSON.stringify(content), signal};
  let answer, body;
  try {
    answer = await send(path, parameters, options);
    body = parse(await answer.text());
  } catch {
    throw errorOf({error: 'the node does not answer'}, 0);
  }
  if (!answer.ok) throw errorOf(body, answer.status);
  return body;
}

/** A linearizable read, or else a local one, which the page then says. */
export async function read(path, parameters = {}, content = undefined, timeoutMs = undefined) {
  if (performance.now() >= localUntil) {
    try {
      const body = await ask(path, {...parameters, timeout_ms: timeoutMs ?? QUORUM_MS}, content);
      $('stale').hidden = true;
      return body;
    } catch (error) {
      if (error.status !== 503) throw error;
      localUntil = performance.now() + LOCAL_MS;
    }
  }
  const body = await ask(path, {...parameters, ...(timeoutMs && {timeout_ms: timeoutMs}), consistency: 'local'}, content);
  $('stale').hidden = false;
  return body;
}

/** The lines of a stream. It ends with an error, or when its consumer leaves. */
export async function* lines(path, parameters, signal) {
  const own = new AbortController();
  async function inTime(promise) {
    const timer = setTimeout(() => own.abort(), SILENCE_MS);
    const broken = () => Promise.reject(errorOf({error: 'the node does not answer'}, 0));
    return promise.catch(broken).finally(() => clearTimeout(timer));
  }
  try {
    const options = {signal: AbortSignal.any([signal, own.signal])};
    const answer = await inTime(send(path, {...parameters, timeout_ms: QUORUM_MS}, options));
    if (!answer.ok) throw errorOf(await inTime(answer.json()), answer.status);
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ''; ;) {
      const {value, done} = await inTime(reader.read());
      if (done) throw errorOf({error: 'the node has closed the stream'}, 0);
      const parts = value.split('\n');
      parts[0] = rest + parts[0];
      rest = parts.pop();
      for (const line of parts.map(parse)) {
        if (line.error) throw errorOf(line, 0);
        yield line;
      }
    }
  } finally {
    own.abort();
  }
}

/** Whether asking again would only be refused again, and fill the audit trail. */
export const isFinal = (error) => ['unauthorized', 'forbidden'].includes(error.body?.code);

/** Repeats `step` while the page is visible, until it returns false or `signal` aborts. */
export async function repeat(pauseMs, signal, step) {
  while (!signal?.aborted && (document.hidden || await step() !== false)) {
    await new Promise((wake) => setTimeout(wake, pauseMs));
  }
}
