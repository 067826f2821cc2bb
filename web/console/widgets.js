// The parts that pages are made of.

import { explain, logOut } from './api.js';
import { fill, h } from './dom.js';
import { link, number, printable } from './format.js';

/** @typedef {'good' | 'warn' | 'bad' | 'accent' | 'muted'} Tone */

const NOTICE_MS = 6000;
/** Keys that a preview names. */
export const KEYS_NAMED_MAX = 10;

/** @param {Content} title @param {Content} lead @param {Content[]} actions */
export function heading(title, lead, ...actions) {
  return h(
    'div',
    { class: 'heading' },
    h('div', {}, h('h1', { tabindex: -1 }, title), lead && h('p', { class: 'muted' }, lead)),
    actions.length > 0 && h('div', { class: 'actions' }, actions),
  );
}

/** @param {Content} title @param {Content[]} content */
export const section = (title, ...content) => h('section', {}, h('h2', {}, title), content);

/** @param {Content} label @param {(event: Event) => unknown} onclick */
export const button = (label, onclick, kind = '') =>
  h('button', { type: 'button', class: kind, onclick }, label);

/** @param {Tone} tone @param {Content} text */
export const badge = (tone, text) => h('span', { class: `badge ${tone}` }, text);

/** @param {Content} text */
export const code = (text) => h('code', {}, text);

/** @param {Content[]} text */
export const muted = (...text) => h('span', { class: 'muted' }, text);

/** @param {Bytes} key */
export const keyLink = (key, label = printable(key)) =>
  h('a', { class: 'mono', href: link('key', { key: printable(key) }) }, label);

/** @param {Content} label @param {Content} control */
export const field = (label, control) => h('label', { class: 'field' }, h('span', {}, label), control);

/** An input for keys, which the browser must not correct. @param {Parameters<typeof h>[1]} attributes */
export const input = (attributes) =>
  h('input', { autocapitalize: 'off', autocomplete: 'off', spellcheck: 'false', ...attributes });

/** @param {() => unknown} submit @param {Content[]} content */
export function form(submit, ...content) {
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    submit();
  };
  return h('form', { class: 'toolbar', onsubmit }, content);
}

/** Says why there is nothing to show. @param {string} title @param {Content[]} reason */
export const empty = (title, ...reason) =>
  h('div', { class: 'empty' }, h('strong', {}, title), h('p', { class: 'muted' }, reason));

/** @param {Tone} tone @param {Content} title @param {Content[]} text */
export const callout = (tone, title, ...text) =>
  h('div', { class: `callout ${tone}` }, h('strong', {}, title), h('div', {}, text));

/** An error with its next step. @param {unknown} error @param {() => unknown} [retry] */
export function problem(error, retry) {
  const { title, next, isDenied } = explain(error);
  const wayOn = isDenied ? button('Log in as another user', logOut) : retry && button('Try again', retry);
  const box = callout('bad', title, next, wayOn && h('div', { class: 'actions' }, wayOn));
  box.role = 'alert';
  return box;
}

/**
 * A column whose name begins with `>` holds numbers. On a narrow screen, each row becomes a card.
 * @param {string[]} columns
 * @param {Content[][]} rows
 */
export function table(columns, rows) {
  const name = (/** @type {number} */ at) => columns[at].replace('>', '');
  const align = (/** @type {number} */ at) => columns[at].startsWith('>') && 'number';
  const head = columns.map((_, at) => h('th', { class: align(at) }, name(at)));
  const cell = (/** @type {Content} */ content, /** @type {number} */ at) =>
    h('td', { class: align(at), 'data-label': name(at) }, h('div', {}, content));
  return h(
    'table',
    {},
    h('thead', {}, h('tr', {}, head)),
    h(
      'tbody',
      {},
      rows.map((row) => h('tr', {}, row.map(cell))),
    ),
  );
}

/** Names with their values. @param {([string, Content] | false)[]} pairs */
export const facts = (pairs, kind = 'facts') =>
  h(
    'dl',
    { class: kind },
    pairs.map((pair) => pair && h('div', {}, h('dt', {}, pair[0]), h('dd', {}, pair[1]))),
  );

/**
 * Shares of a whole, from 0 to 1. The text beside the bar has the numbers.
 * @param {[Tone, number][]} parts
 */
export function bar(...parts) {
  let x = 0;
  const rects = parts.map(([tone, share]) => {
    const width = Math.max(0, Math.min(100 - x, share * 100 || 0));
    x += width;
    return h('rect', { class: tone, x: `${x - width}%`, width: `${width}%`, height: '100%' });
  });
  return h('svg', { class: 'bar', 'aria-hidden': 'true' }, rects);
}

/** Links between the views of a page. @param {string} label @param {[string, string, boolean][]} links */
export const tabs = (label, links) =>
  h(
    'nav',
    { class: 'tabs', 'aria-label': label },
    links.map(([text, href, isCurrent]) => h('a', { href, 'aria-current': isCurrent && 'page' }, text)),
  );

/** Confirms that something was done. @param {string} text */
export function notify(text) {
  const notice = h('p', {}, text);
  document.getElementById('notice')?.replaceChildren(notice);
  setTimeout(() => notice.remove(), NOTICE_MS);
}

/**
 * Shows a dialog until `act` has succeeded, the user has cancelled, or the user has left its page. An error
 * of `act` is shown in the dialog. Resolves to whether `act` has succeeded.
 * @param {Pick<Page, 'signal'>} page
 * @param {{title: string, body: Content, confirm?: string, act?: () => unknown, isDangerous?: boolean,
 *   isReadOnly?: boolean, isRequired?: boolean, isWide?: boolean}} options `isReadOnly`: `act` changes nothing.
 * @returns {Promise<boolean>}
 */
export async function ask(
  { signal },
  { title, body, confirm, act, isDangerous, isReadOnly, isRequired, isWide },
) {
  if (signal.aborted) return false;
  const errors = h('div', { class: 'stack' });
  const submit = h('button', { class: isDangerous ? 'danger' : 'primary' }, confirm);
  const cancel = button(confirm ? 'Cancel' : 'Close', () => dialog.close());
  cancel.autofocus = Boolean(isDangerous);
  let [isDone, isActing] = [false, false];
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    fill(errors);
    submit.disabled = cancel.disabled = isActing = true;
    try {
      await act?.();
      isDone = true;
      dialog.close();
    } catch (error) {
      const isUncertain = !isReadOnly && explain(error).isUncertain;
      fill(
        errors,
        problem(error),
        isUncertain && callout('warn', 'The change may have been made', 'Check this before you repeat it.'),
      );
    }
    cancel.disabled = isActing = false;
    submit.disabled = signal.aborted;
  };
  const dialog = h(
    'dialog',
    { 'aria-label': title, class: isWide && 'wide' },
    h(
      'form',
      { onsubmit },
      h('h2', {}, title),
      h('div', { class: 'stack' }, body, errors),
      h('div', { class: 'actions' }, !isRequired && cancel, confirm && submit),
    ),
  );
  document.getElementById('notice')?.replaceChildren();
  document.body.append(dialog);
  dialog.showModal();
  const leave = () => isActing || dialog.close();
  signal.addEventListener('abort', leave);
  return new Promise((resolve) => {
    dialog.onclose = () => {
      // Escape closes any dialog, but the user must see how a running change ends.
      if (!isDone && (isRequired || isActing)) return dialog.showModal();
      signal.removeEventListener('abort', leave);
      dialog.remove();
      resolve(isDone);
    };
  });
}

/**
 * A handler that shows its error in a dialog. `act` must leave all changes to `ask`, which shows their errors.
 * @param {Page} page
 * @param {() => Promise<unknown>} act
 */
export const attempt = (page, act) => () =>
  act().catch((error) => ask(page, { title: 'Nothing was changed', body: problem(error) }));

/** The first of `all` keys. @param {Content[]} named @param {number} all */
export const keyList = (named, all) =>
  h(
    'ul',
    { class: 'keys mono' },
    named.slice(0, KEYS_NAMED_MAX).map((item) => h('li', {}, item)),
    all > KEYS_NAMED_MAX && h('li', { class: 'muted' }, `and ${number(all - KEYS_NAMED_MAX)} more`),
  );
