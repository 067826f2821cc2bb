// Builds and updates elements. Text is never parsed as markup.

const SVG = ['svg', 'rect', 'line', 'path', 'text', 'circle'];

/**
 * An element. Attributes that begin with `on` are handlers; `false` and `undefined` leave an attribute out.
 * @template {keyof HTMLElementTagNameMap | 'svg' | 'rect' | 'line' | 'path' | 'text' | 'circle'} Tag
 * @param {Tag} tag
 * @param {Record<string, string | number | boolean | undefined | ((event: Event) => unknown)>} attributes
 * @param {Content[]} children
 * @returns {Tag extends keyof HTMLElementTagNameMap ? HTMLElementTagNameMap[Tag] : SVGElement}
 */
export function h(tag, attributes = {}, ...children) {
  const element = SVG.includes(tag)
    ? document.createElementNS('http://www.w3.org/2000/svg', tag)
    : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') Object.assign(element, { [name]: value });
    else if (value !== false && value !== undefined)
      element.setAttribute(name, value === true ? '' : `${value}`);
  }
  fill(element, children);
  return /** @type {any} */ (element);
}

/** @param {Content} content @returns {Node[]} */
export function nodes(content) {
  if (Array.isArray(content)) return content.flatMap(nodes);
  if (content === false || content === null || content === undefined) return [];
  return [content instanceof Node ? content : new Text(`${content}`)];
}

/** @param {Element} element @param {Content[]} content */
export function fill(element, ...content) {
  const children = nodes(content);
  element.replaceChildren();
  // One call with a hundred thousand arguments would overflow the stack.
  for (const child of children) element.append(child);
}

/**
 * As `fill`, but keeps the nodes that are there, so that the focus and a selection survive a live update.
 * @param {Element} element
 * @param {Content} content
 */
export function update(element, content) {
  const wanted = nodes(content);
  [...element.childNodes].slice(wanted.length).forEach((node) => node.remove());
  wanted.forEach((next, at) => {
    const node = element.childNodes[at];
    if (!node) element.append(next);
    else if (node.nodeName !== next.nodeName) node.replaceWith(next);
    else if (node instanceof Element && next instanceof Element) patch(node, next);
    else if (node.nodeValue !== next.nodeValue) node.nodeValue = next.nodeValue;
  });
}

/** @param {Element} element @param {Element} next */
function patch(element, next) {
  element
    .getAttributeNames()
    .filter((name) => !next.hasAttribute(name))
    .forEach((name) => element.removeAttribute(name));
  for (const { name, value } of next.attributes) {
    if (element.getAttribute(name) !== value) element.setAttribute(name, value);
  }
  if (element instanceof HTMLElement && next instanceof HTMLElement) element.onclick = next.onclick;
  update(element, [...next.childNodes]);
}
