// The frame of the console: navigation, the login, and the state of the member that serves the page.

import { ApiError, login, logOut, onLogOut, post, requestToken, setToken } from './api.js';
import { fill, h, update } from './dom.js';
import { link, memberName, printableName } from './format.js';
import { cluster } from './pages/cluster.js';
import { events } from './pages/events.js';
import { key } from './pages/key.js';
import { keys } from './pages/keys.js';
import { leases } from './pages/leases.js';
import { elections, locks } from './pages/locks.js';
import { queues, services } from './pages/recipes.js';
import { requests } from './pages/requests.js';
import { top } from './pages/top.js';
import { users } from './pages/users.js';
import { v2 } from './pages/v2.js';
import { watch } from './pages/watch.js';
import { ask, button, callout, field, heading, input, muted, problem } from './widgets.js';

const REFRESH_MS = 3000;
/** The pages that a login without a leader opens. */
const DIAGNOSIS = ['cluster', 'timeline', 'top', 'requests'];

/** @type {Record<string, {title: string, show: (page: Page) => Content, group?: string, under?: string}>} */
const PAGES = {
  cluster: { title: 'Cluster', show: cluster },
  timeline: { title: 'Timeline', show: events },
  top: { title: 'Top', show: top },
  requests: { title: 'Requests', show: requests },
  keys: { title: 'Keys', show: keys, group: 'Data' },
  key: { title: 'Key', show: key, under: 'keys' },
  watch: { title: 'Watch', show: watch },
  v2: { title: 'v2 keys', show: v2 },
  leases: { title: 'Leases', show: leases, group: 'Coordination' },
  locks: { title: 'Locks', show: locks },
  elections: { title: 'Elections', show: elections },
  queues: { title: 'Queues', show: queues },
  services: { title: 'Services', show: services },
  users: { title: 'Users and roles', show: users, group: 'Access' },
};

const find = (/** @type {string} */ selector) =>
  /** @type {HTMLElement} */ (document.querySelector(selector));

/** @type {Session | undefined} */ let session;
/** @type {AbortController | undefined} */ let visit;
/** @type {Promise<void> | undefined} */ let loggingIn;
/** @type {Page['kept']} */ let kept = {};

login.ask = (reason) =>
  (loggingIn ??= logIn(reason).finally(() => {
    loggingIn = undefined;
  }));

/** @param {string} reason */
async function logIn(reason) {
  const name = input({ autocomplete: 'username', required: true, value: session?.user ?? '' });
  const password = input({
    type: 'password',
    autocomplete: 'current-password',
    autofocus: Boolean(name.value),
  });
  const act = async () => setToken(await requestToken(name.value, password.value));
  const body = [h('p', {}, reason), field('User', name), field('Password', password)];
  // The login belongs to no page.
  await ask(new AbortController(), {
    title: 'Log in',
    body,
    confirm: 'Log in',
    act,
    isReadOnly: true,
    isRequired: true,
  });
}

/**
 * Runs `step` now, and again at intervals while the page is visible.
 * @param {() => Promise<unknown>} step
 * @param {AbortSignal} [signal]
 */
async function repeat(step, signal) {
  while (!signal?.aborted) {
    await step();
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
    if (document.hidden) {
      await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }));
    }
  }
}

/** @param {() => Promise<Content>} render @param {AbortSignal} signal @param {boolean} isLive */
function loader(render, signal, isLive) {
  const element = h('div', { class: 'stack' }, h('p', { class: 'muted loading' }, 'Loading…'));
  let isShown = false;
  const step = async () => {
    try {
      (isLive ? update : fill)(element, await render());
      isShown = true;
    } catch (error) {
      // The banner reports a member that does not answer. Its last answer stays visible.
      if (signal.aborted || (isShown && error instanceof ApiError && error.status === 0)) return;
      update(element, problem(error, isLive ? undefined : step));
    }
  };
  if (isLive) repeat(step, signal);
  else step();
  return element;
}

/** @param {Page} page */
function locked({ session }) {
  const reason = session.user
    ? 'Without a leader, this member could not confirm your permissions. Log in again once there is one.'
    : 'This member has restarted, and must catch up with a leader first.';
  const cause = h('a', { class: 'button', href: link('cluster') }, 'Show the cluster');
  const again = button('Log in again', () =>
    login.ask('This page needs a login that a leader has confirmed.'),
  );
  const actions = h('div', { class: 'actions' }, cause, session.user && again);
  return [heading('Not available', null), callout('warn', 'This page needs a leader', reason, actions)];
}

function route(movesFocus = true) {
  if (!session) return;
  const [, asked, query] = /^(?:#\/)?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  const name = Object.hasOwn(PAGES, asked) ? asked : 'cluster';
  const { title, under } = PAGES[name];
  const show = session.is_diagnosis_only && !DIAGNOSIS.includes(name) ? locked : PAGES[name].show;
  visit?.abort();
  const { signal } = (visit = new AbortController());
  document.title = `${title} · ${memberName(session, session.member)} · Quorate`;
  update(
    find('header nav'),
    Object.entries(PAGES)
      .filter(([, page]) => !page.under)
      .map(([id, page]) => [
        page.group && h('span', { class: 'group' }, page.group),
        h('a', { href: link(id), 'aria-current': id === (under ?? name) && 'page' }, page.title),
      ]),
  );
  const root = find('#page');
  fill(
    root,
    show({
      root,
      signal,
      session,
      params: new URLSearchParams(query),
      kept,
      reload: () => signal.aborted || navigate(),
      load: (render) => loader(render, signal, false),
      live: (render) => loader(render, signal, true),
    }),
  );
  find('#menu').ariaExpanded = 'false';
  if (movesFocus) root.querySelector('h1')?.focus();
}

function navigate() {
  kept = {};
  route();
}

/** Links to the consoles of the other members. @param {Session} session */
function otherMembers({ members, member }) {
  const links = members
    .filter(({ id }) => id !== member)
    .sort((a, b) => a.name.localeCompare(b.name))
    .flatMap(({ name, client_urls }) => {
      const url = client_urls.find((url) => /^https?:/.test(url));
      return url ? [h('a', { class: 'button', href: `${url}/${location.hash}` }, `Open on ${name}`)] : [];
    });
  return links.length > 0 && h('div', { class: 'actions' }, links);
}

/** @param {Session} next */
function showSession(next) {
  const isNewUser = session?.user !== next.user;
  const hasOtherPages = session?.is_diagnosis_only !== next.is_diagnosis_only;
  if (isNewUser) kept = {};
  // Pages keep this object, so they see new members.
  session = Object.assign(session ?? next, next);
  update(find('#session'), [
    h('span', {}, muted('Member '), memberName(session, session.member)),
    session.user && [h('span', {}, muted('User '), printableName(session.user)), button('Log out', logOut)],
  ]);
  update(
    find('#banner'),
    !session.leader &&
      callout(
        'warn',
        'This member has no leader',
        'Changes fail, and the data on this page may be out of date. ' +
          'The cluster needs a majority of its members.',
        otherMembers(session),
      ),
  );
  if (isNewUser || hasOtherPages) route(false);
}

async function refreshSession() {
  let isLost = false;
  try {
    showSession(await post('console/api/session'));
  } catch (error) {
    isLost = error instanceof ApiError && error.status === 0;
    update(
      find('#banner'),
      isLost && session
        ? callout(
            'bad',
            `Member ${memberName(session, session.member)} does not answer`,
            'This page shows its last answers, and continues when the member is back.',
            otherMembers(session),
          )
        : problem(error),
    );
  }
  document.body.classList.toggle('lost', isLost);
}

find('#menu').onclick = () => {
  find('#menu').ariaExpanded = `${find('#menu').ariaExpanded === 'false'}`;
};
addEventListener('hashchange', navigate);
onLogOut(() => {
  // With a draft, the browser asks before the reload, and the user may decline.
  visit?.abort();
  session = undefined;
  ['#page', '#session'].forEach((part) => fill(find(part)));
  location.reload();
});
repeat(refreshSession);
