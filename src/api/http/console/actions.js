// Buttons and forms that change something, and what the page says of the outcome.

import {failure, fill, make} from './elements.js';

export const button = (label, onclick, kind) => make('button', {type: 'button', onclick, class: kind}, label);
export const field = (id, label, more = {}) =>
  make('input', {id, 'aria-label': label, placeholder: label, autocomplete: 'off', spellcheck: 'false', required: '', ...more});

export const form = (submit, ...inside) => make('form', {class: 'row', onsubmit(event) {
  event.preventDefault();
  submit();
}}, inside);

/** A button that shows a second one in `place`, which then calls `act`. */
export const confirmed = (label, place, warning, answer, act) => button(`${label}…`, () => fill(place,
  make('p', {}, warning), make('p', {class: 'row'}, button(answer, act, 'destructive'), button('Cancel', () => fill(place)))));

/** Runs `change` with the buttons of `section` disabled. An error goes to `place`, and gives null. */
export async function attempt(section, place, change) {
  const buttons = [...section.querySelectorAll('button')];
  buttons.forEach((one) => one.disabled = true);
  section.querySelector('.done[role=status]:not(:has(#new-token))')?.remove();
  try {
    return await change();
  } catch (error) {
    const isUnknown = error.status === 0 || error.status >= 500;
    fill(place, failure(error), isUnknown ? 'The change may have been made. Reload to see.' : 'Nothing was changed.');
    return null;
  } finally {
    buttons.forEach((one) => one.disabled = false);
  }
}
