// The steps before a value is shown: a Secret waits for a click, and a Kubernetes object for the schema.

import { send } from './api.js';
import { fill, h } from './dom.js';
import { decodeKubernetes, isKubernetes, isSecret } from './kubernetes.js';
import { button, callout, muted, problem } from './widgets.js';

/** @type {import('./kubernetes.js').Schema | undefined} */
let schema;

export async function loadSchema() {
  schema ??= await (await send('console/kubernetes.json', {})).json();
}

/** `null` for other values than Kubernetes objects, and before `loadSchema`. @param {Bytes} bytes */
export const objectOf = (bytes) => (schema ? decodeKubernetes(bytes, schema, true) : null);

/**
 * Shows the result of `render` as soon as the values may be shown and can be decoded.
 * @param {(Bytes | null)[]} values
 * @param {() => HTMLElement} render
 */
export function reveal(values, render) {
  const existing = values.filter((value) => value !== null);
  const [isHidden, needsSchema] = [existing.some(isSecret), !schema && existing.some(isKubernetes)];
  if (!isHidden && !needsSchema) return render();
  const place = h('div', { class: 'stack' });
  const show = async () => {
    fill(place, muted('Loading…'));
    try {
      if (needsSchema) await loadSchema();
      fill(
        place,
        isHidden &&
          h(
            'div',
            {},
            button('Hide the Secret', () => toggle(hide)),
          ),
        render(),
      );
    } catch (error) {
      fill(place, problem(error, show));
    }
  };
  const hide = () => {
    const control = h(
      'div',
      { class: 'actions' },
      button('Show the Secret', () => toggle(show)),
    );
    fill(place, callout('warn', 'This Kubernetes Secret is hidden', control));
  };
  const toggle = async (/** @type {() => unknown} */ step) => {
    await step();
    place.querySelector('button')?.focus();
  };
  (isHidden ? hide : show)();
  return place;
}
