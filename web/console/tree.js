// A tree whose folders are read when they are opened, one page at a time.

import { fill, h, nodes } from './dom.js';
import { button, problem } from './widgets.js';

/**
 * @typedef {{name: string, href: string, columns: Content[], open?: () => Promise<Level>}} Entry
 * @typedef {{entries: Entry[], more?: () => Promise<Level>}} Level
 */

/** @param {string[]} columns @param {Level} level */
export function tree(columns, level) {
  const list = h('ul');
  append(list, level);
  const head = h(
    'div',
    { class: 'row head', 'aria-hidden': 'true' },
    columns.map((name) => h('span', {}, name)),
  );
  return h('div', { class: 'tree' }, head, list);
}

/** @param {HTMLElement} list @param {Level} level */
function append(list, { entries, more }) {
  list.append(...nodes(entries.map(item)));
  if (!more) return;
  const last = h(
    'li',
    { class: 'more' },
    button('Show more', async () => {
      const first = list.children.length - 1;
      last.remove();
      await load(list, more);
      list.children[first]?.querySelector('a')?.focus();
    }),
  );
  list.append(last);
}

/** @param {HTMLElement} list @param {() => Promise<Level>} read */
async function load(list, read) {
  try {
    append(list, await read());
  } catch (error) {
    const failed = h(
      'li',
      {},
      problem(error, () => {
        failed.remove();
        load(list, read);
      }),
    );
    list.append(failed);
  }
}

/** @param {Entry} entry */
function item({ name, href, columns, open }) {
  const below = h('div');
  const toggle =
    open &&
    h('button', {
      type: 'button',
      class: 'toggle',
      'aria-expanded': 'false',
      'aria-label': `Content of ${name}`,
      onclick: () => {
        const [opens, list] = [toggle?.ariaExpanded === 'false', h('ul')];
        toggle?.setAttribute('aria-expanded', `${opens}`);
        fill(below, opens && list);
        if (opens) load(list, open);
      },
    });
  const label = h(
    'span',
    { class: open ? 'name' : 'name leaf' },
    toggle,
    h('a', { class: 'mono', href }, name),
  );
  return h(
    'li',
    {},
    h(
      'div',
      { class: 'row' },
      label,
      columns.map((cell) => h('span', {}, cell)),
    ),
    below,
  );
}

/**
 * A path as links to each of its folders.
 * @param {Bytes} path
 * @param {(prefix: Bytes) => string} href
 * @param {(part: Bytes) => string} label
 */
export function breadcrumbs(path, href, label) {
  let prefix = '';
  const parts = (path.match(/[^/]*\/|[^/]+$/g) ?? []).map((part) => {
    prefix += part;
    return prefix === path ? h('span', {}, label(part)) : h('a', { href: href(prefix) }, label(part));
  });
  return h('nav', { class: 'crumbs', 'aria-label': 'Path' }, h('a', { href: href('') }, 'All keys'), parts);
}
