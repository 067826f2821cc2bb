// The responses that the console reads: docs/reference/console-api.md, and etcd's JSON gateway.
// Only the type checker uses this file. Keys and values are in base64.

interface Session {
  user: string | null;
  is_root: boolean;
  is_diagnosis_only: boolean;
  is_auth_enabled: boolean;
  is_open_to_any_site: boolean;
  serves_v2: boolean;
  digest_entries: number;
  max_txn_ops: number;
  max_request_bytes: number;
  member: string;
  leader: string | null;
  members: { id: string; name: string; client_urls: string[] }[];
}

interface LoadRow {
  name: string;
  is_v2: boolean;
  requests_per_s: number;
  written_bytes_per_s: number;
  read_bytes_per_s: number;
}

interface MemberStatus {
  version: string;
  uptime_ms: number;
  term: number;
  leader: string | null;
  leader_priority: number;
  applied_index: number;
  db_bytes: number;
  quota_bytes: number;
  fsync_median_us: number | null;
  fsync_longest_us: number | null;
  connected_peers: string[];
  agreed_index: number;
  is_diverged: boolean;
}

interface ClusterMember {
  id: string;
  name: string;
  is_learner: boolean;
  client_urls: string[];
  peer_urls: string[];
  status: MemberStatus | null;
  error: string | null;
  lag: number | null;
  may_stop: { is_safe: boolean; reason: string };
}

interface Cluster {
  cluster: string;
  lineage: string | null;
  leader: string | null;
  revision: number;
  compact_revision: number;
  keys: number;
  members: ClusterMember[];
  quotas: QuotaUsage[];
  verdict: Verdict;
}

interface QuotaUsage {
  prefix: string;
  bytes: Share;
  keys: Share;
  written: Share;
  period_s: number;
}

interface Share {
  used: number;
  limit: number | null;
}

interface Verdict {
  level: 'healthy' | 'warning' | 'critical';
  title: string;
  summary: string;
  findings: Finding[];
  reminder: string | null;
}

interface Finding {
  kind: string;
  level: 'warning' | 'critical';
  title: string;
  cause: string;
  next_step: string;
  /** Names, not IDs. */
  members: string[];
}

interface Charts {
  now_ms: number;
  step_ms: number;
  members: { id: string; name: string; error: string | null; samples: Sample[] }[];
}

interface Sample {
  at_ms: number;
  reads_per_s: number;
  writes_per_s: number;
  rejected_per_s: number;
  read_ms: number | null;
  write_ms: number | null;
  fsync_ms: number | null;
  round_trip_ms: number | null;
  db_bytes: number;
  memory_bytes: number | null;
  watchers: number;
}

/** Each kind has only some of the fields. */
interface MemberEvent {
  at_ms: number;
  kind: string;
  term: number;
  leader: string | null;
  member: string;
  is_handover: boolean;
  silent_ms: number;
  is_learner: boolean;
  alarm: string;
  took_ms: number;
  is_complete: boolean;
  count: number;
  longest_ms: number;
}

interface Events {
  now_ms: number;
  members: { id: string; events: MemberEvent[]; error: string | null }[];
}

type Child =
  | { prefix: string; keys: number; bytes: number }
  | { key: string; bytes: number; mod_revision: number; lease: string };

interface Period {
  after_ms: number | null;
  before_ms: number;
}
interface Moment {
  revision: number;
  time: Period;
}
interface PastChild {
  path: string;
  is_folder: boolean;
  keys: number;
  bytes: number;
}
interface Deletion extends Moment {
  keys: number;
  common: string;
}
interface Match {
  key: string;
  excerpt: string;
  head: string;
}

interface Change extends Moment {
  version: number;
  bytes: number;
  lease: string;
}
interface Lease {
  lease: string;
  ttl_s: number;
  remaining_s: number | null;
  key_count: number;
  keys: string[];
}
interface QueuedKey {
  key: string;
  lease: string;
  create_revision: number;
  time: Period;
  has_value: boolean;
}
interface LockQueue {
  name: string;
  remaining_s: number | null;
  key_count: number;
  keys: QueuedKey[];
}
interface Permission {
  reads: boolean;
  writes: boolean;
  key: string;
  range_end: string;
}
interface Rule {
  role: string;
  permission: Permission | null;
}
interface Phases {
  queue_ms: number;
  fsync_ms: number;
  replicate_ms: number;
  apply_ms: number;
}

interface SlowRequest {
  at_ms: number;
  kind: string;
  key: string;
  client: string;
  outcome: string;
  took_ms: number;
  phases: Phases | null;
}

interface KeyValue {
  key: string;
  value?: string;
  create_revision?: string;
  mod_revision: string;
  version?: string;
  lease?: string;
}

interface RangeResponse {
  header: { revision: string };
  kvs?: KeyValue[];
  more?: boolean;
  count?: string;
}

interface TxnResponse {
  header: { revision: string };
  succeeded?: boolean;
  responses?: { response_range?: RangeResponse; response_delete_range?: { deleted?: string } }[];
}

interface WatchResponse {
  header: { revision?: string };
  created?: boolean;
  canceled?: boolean;
  cancel_reason?: string;
  compact_revision?: string;
  events?: { type?: 'DELETE'; kv: KeyValue }[];
}

interface V2Node {
  key?: string;
  value?: string;
  dir?: boolean;
  nodes?: V2Node[];
  ttl?: number;
  modifiedIndex?: number;
}

interface Responses {
  'console/api/session': Session;
  'console/api/cluster': Cluster;
  'console/api/charts': Charts;
  'console/api/timeline': Events;
  'console/api/move-leader': {};
  'console/api/keys': {
    revision: number;
    keys: number;
    bytes: number;
    is_complete: boolean;
    children: Child[];
    next: string | null;
  };
  'console/api/past': {
    time: Period;
    compact_revision: number;
    is_complete: boolean;
    children: PastChild[];
    next: string | null;
  };
  'console/api/deletions': {
    compact_revision: number;
    is_complete: boolean;
    deletions: Deletion[];
    next: string | null;
  };
  'console/api/history': { compact_revision: number; changes: Change[]; next: number | null };
  'console/api/search': { revision: number; matches: Match[]; remaining: number; cursor: string | null };
  'console/api/leases': { leases: Lease[]; next: string | null };
  'console/api/locks': { now_ms: number; locks: LockQueue[]; is_cut: boolean };
  'console/api/users': {
    users: { name: string; roles: string[]; has_password: boolean }[];
    roles: { name: string; permissions: Permission[] }[];
  };
  'console/api/access': { read: Rule | null; write: Rule | null };
  'console/api/requests': {
    slow_after_ms: number;
    slow: SlowRequest[];
    refused_by_limit: { limit: string; count: number }[];
    refused_by_client: { client: string; limit: string; count: number; last_ms: number }[];
    client_count: number;
    clients: { client: string; connections: number; rpcs: number }[];
  };
  'console/api/top': {
    total: LoadRow;
    prefixes: LoadRow[];
    clients: LoadRow[];
    missing: { name: string; error: string }[];
  };
  'v3/auth/authenticate': { token: string };
  'v3/kv/range': RangeResponse;
  'v3/kv/txn': TxnResponse;
  'v3/lease/timetolive': { TTL?: string; grantedTTL?: string; keys?: string[] };
  'v3/lease/revoke': {};
}

/** A string with one character for each byte, as `atob` returns it. */
type Bytes = string;
type Content = Node | string | number | false | null | undefined | Content[];

/** One visit of a page. */
interface Page {
  root: HTMLElement;
  params: URLSearchParams;
  /** Aborted when the user leaves the page. */
  signal: AbortSignal;
  session: Session;
  /** Returns an element that shows the result of `render`, or its error. */
  load(render: () => Promise<Content>): HTMLElement;
  /** As `load`, and again at intervals while the page is visible. */
  live(render: () => Promise<Content>): HTMLElement;
  /** Survives while a member without a leader withholds the page. */
  kept: { watch?: import('./pages/watch.js').Progress };
  /** Visits the page again, unless the user has left it. */
  reload(): void;
}
