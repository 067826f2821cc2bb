// Requests to the member that has served this page. The token is sent in a header and never in a cookie, so
// the browser adds it to no request of another site.

const TOKEN = 'quorate-token';
/** The time of the last logout in any tab. Each tab also keeps the one that it saw at its login. */
const LOGOUT = 'quorate-logout';
/** A request fails after this time. Members answer within 7 s, also without a leader. */
const TIMEOUT_MS = 30_000;
/** The session needs no other member. Its timeout ends the last verdict of a member that hangs. */
const SESSION_TIMEOUT_MS = 8000;

export class ApiError extends Error {
  /** @param {number} status HTTP status; 0 without a response. @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** Set by the application: shows the login, and resolves once the user has logged in. */
export const login = { ask: (/** @type {string} */ _reason) => Promise.resolve() };

/** @param {string | null} token */
export function setToken(token) {
  if (token) sessionStorage.setItem(TOKEN, token);
  else sessionStorage.removeItem(TOKEN);
  sessionStorage.setItem(LOGOUT, localStorage.getItem(LOGOUT) ?? '');
}

/** A tab that the browser had put to sleep has missed the event of a logout, so each request checks again. */
function currentToken() {
  if (sessionStorage.getItem(LOGOUT) !== (localStorage.getItem(LOGOUT) ?? '')) setToken(null);
  return sessionStorage.getItem(TOKEN);
}

/** Logs out all tabs that show this member. */
export function logOut() {
  localStorage.setItem(LOGOUT, `${Date.now()}`);
  // The browser tells only the other tabs.
  dispatchEvent(new StorageEvent('storage', { key: LOGOUT }));
}

/** @param {() => void} forget Called after a logout in any tab. */
export const onLogOut = (forget) => addEventListener('storage', ({ key }) => key === LOGOUT && forget());

onLogOut(() => setToken(null));

/** The reason to log in again, if there is one. @param {string} path @param {ApiError} error */
function loginReason(path, { status, message }) {
  if (message.endsWith('user name is empty')) return 'This cluster requires a user name and a password.';
  if (status === 401) return 'Your login has expired. Log in again; your work on this page is kept.';
  if (message.endsWith('auth store is old')) return 'Users or roles have changed. Log in again to continue.';
  const isUnknownUser = status === 403 && path.endsWith('/session') && message.endsWith('permission denied');
  return isUnknownUser && 'Your user was deleted, or its password has changed.';
}

/**
 * @param {string} path
 * @param {RequestInit} request
 * @throws {ApiError} Unless the response is a success.
 */
export async function send(path, request) {
  const response = await fetch(path, request).catch((error) => {
    throw error.name === 'AbortError' ? error : new ApiError(0, error.message);
  });
  if (response.ok) return response;
  const text = await response.text();
  const body = text.startsWith('{') ? JSON.parse(text) : { message: text.trim() };
  throw new ApiError(response.status, (body.error ?? body).message || response.statusText);
}

/**
 * Logs in. Without a leader, the token is only for diagnosis. Returns `null` if no token is needed.
 * @param {string} name
 * @param {string} password
 * @returns {Promise<string | null>}
 */
export async function requestToken(name, password) {
  const request = { method: 'POST', body: JSON.stringify({ name, password }) };
  let local;
  try {
    local = await (await send('console/api/login', request)).json();
    if (!local.serves_logins) return local.token;
    return (await (await send('v3/auth/authenticate', request)).json()).token;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.message.endsWith('authentication is not enabled')) return null;
    // The leader was lost a moment ago.
    if (local && error.status >= 503) return local.token;
    throw error;
  }
}

/**
 * Sends a request as the user. If the user must log in first, it is sent again after the login: a request
 * that is rejected for its token has had no effect.
 * @param {string} path
 * @param {object} body
 * @param {AbortSignal} signal
 * @returns {Promise<Response>}
 */
export async function open(path, body, signal, hasTimeout = true) {
  const limit = path.endsWith('/session') ? SESSION_TIMEOUT_MS : TIMEOUT_MS;
  for (;;) {
    const token = currentToken();
    try {
      return await send(path, {
        method: 'POST',
        body: JSON.stringify(body),
        headers: token ? { Authorization: token } : {},
        signal: hasTimeout ? AbortSignal.any([signal, AbortSignal.timeout(limit)]) : signal,
      });
    } catch (error) {
      const reason = error instanceof ApiError && loginReason(path, error);
      if (!reason) throw error;
      if (token === currentToken()) await login.ask(reason);
    }
  }
}

/**
 * @template {keyof Responses} Path
 * @param {Path} path
 * @returns {Promise<Responses[Path]>}
 */
export async function post(path, body = {}, signal = new AbortController().signal) {
  return (await open(path, body, signal)).json();
}

/**
 * Reads from this member's own state, which also works without a leader.
 * @param {object} range
 * @param {AbortSignal} [signal]
 */
export const read = (range, signal) => post('v3/kv/range', { ...range, serializable: true }, signal);

/** The condition that a key is unchanged. @param {string} key In base64. @param {string} revision */
export const isUnchanged = (key, revision) => ({
  key,
  target: 'MOD',
  result: 'EQUAL',
  mod_revision: revision,
});

/**
 * @param {unknown} error
 * @returns {{title: string, next: string, isDenied?: boolean, isUncertain?: boolean}} `isUncertain`: the
 *   request may have had its effect.
 */
export function explain(error) {
  const message = error instanceof Error ? error.message : `${error}`;
  if (!(error instanceof ApiError)) return { title: 'This did not work', next: message };
  if (error.status === 0) {
    return {
      title: 'This member does not answer',
      next: 'Try again once the member is back.',
      isUncertain: true,
    };
  }
  if (message.endsWith('permission denied')) {
    const next = 'Your roles do not allow this. Ask an administrator for a role, or log in as another user.';
    return { title: 'Permission denied', next, isDenied: true };
  }
  if (/timed out|leader changed|deadline exceeded/.test(message)) {
    return {
      title: 'The cluster did not confirm the request in time',
      next: 'The cluster may have no leader, or a new one.',
      isUncertain: true,
    };
  }
  if (message.endsWith('no leader')) {
    const next =
      'The request was rejected. Try again when a majority of the members is running and connected.';
    return { title: 'The cluster has no leader', next };
  }
  if (message.endsWith('has been compacted')) {
    return { title: 'This revision has been compacted', next: 'Start again from the newest revision.' };
  }
  if (message.includes('authentication failed')) {
    return { title: 'Wrong user name or password', next: 'Check both, and try again.' };
  }
  if (message.startsWith('CommonName')) {
    return {
      title: 'The certificate of this browser names a user',
      next: 'Only gRPC accepts a common name. Use a certificate without one, and log in with a password.',
    };
  }
  return { title: 'The member rejected the request', next: message };
}
