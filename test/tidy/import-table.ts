/** The groups, from the lowest layer to the highest. Groups of one layer never import each other. */
export const layers: readonly (readonly string[])[] = [
  ['mesh'],
  ['src/model', 'src/platform'],
  ['src/wire'],
  ['src/manager', 'src/node', 'src/ingress', 'src/clients'],
  ['src/api'],
  ['src/meshd'],
  ['tools'],
]

/** What `src/node/data` may import. */
const belowData = [
  'mesh',
  'src/model',
  'src/platform',
  'src/wire',
  'src/node/containers',
  'src/node/copy',
  'src/node/volumes',
]

/** What the users of `src/node/data` may import. They do not import each other. */
const aboveData = [...belowData, 'src/node/data', 'src/node/state', 'src/node/streams']

/**
 * The folders that may import less than their layer allows, with all that they may import from outside
 * themselves. A folder includes its subfolders, and a single file may be allowed too. Every folder of `mesh/` has a row.
 */
export const importTable: Readonly<Record<string, readonly string[]>> = {
  'mesh/base': [],
  'mesh/catalog': ['mesh/base'],
  'mesh/discovery': ['mesh/base'],
  'mesh/identity': ['mesh/base', 'mesh/catalog', 'mesh/wire'],
  'mesh/membership': ['mesh/base'],
  'mesh/node': [
    'mesh/base',
    'mesh/catalog',
    'mesh/discovery',
    'mesh/identity',
    'mesh/membership',
    'mesh/raft',
    'mesh/storage',
    'mesh/transport',
    'mesh/wire',
  ],
  'mesh/raft': ['mesh/base'],
  'mesh/storage': ['mesh/base', 'mesh/raft'],
  'mesh/transport': ['mesh/base', 'mesh/identity', 'mesh/wire'],
  'mesh/wire': ['mesh/base', 'mesh/catalog', 'mesh/discovery', 'mesh/membership', 'mesh/raft'],
  // The ingress parses the internet's traffic, so it loads nothing of Raft, the catalog or libp2p.
  'src/ingress': [
    'mesh/base',
    'mesh/identity',
    'mesh/wire',
    'src/model',
    'src/platform',
    'src/wire',
  ],
  'src/node/data': belowData,
  'src/node/backup': [...aboveData, 'src/node/host', 'src/node/images'],
  'src/node/restore-points': aboveData,
  'src/node/transfer': aboveData,
  'src/api': [
    'mesh',
    'src/ingress',
    'src/manager',
    'src/model',
    'src/node',
    'src/platform',
    'src/wire',
  ],
  // The clients also run on machines that are not nodes.
  'src/clients': [
    'mesh/base',
    'mesh/identity/key-types.ts',
    'src/model',
    'src/platform/completion',
    'src/platform/runtime',
    'src/wire/shipped-files.ts',
    'src/wire/site-probe',
    'src/wire/task-session',
  ],
}

/**
 * The files and folders of `src/model`, from the bottom up. A part imports only the parts before it.
 * A nested list is an exception: its parts import each other. Shrink those lists, and add none.
 */
export const modelOrder: readonly (string | readonly string[])[] = [
  'formats',
  'json-equal.ts',
  'list-delta.ts',
  'task-addresses.ts',
  'transactions.ts',
  'host-traits.ts',
  'remedies.ts',
  'node-errors.ts',
  'bind-error.ts',
  'warnings.ts',
  'health.ts',
  'risk-kinds.ts',
  'engine-guards.ts',
  'container-spec.ts',
  'docker.ts',
  'container-status.ts',
  'process-runtime.ts',
  'service-mode.ts',
  'write-back.ts',
  'catalog-object.ts',
  'network.ts',
  'task-spec.ts',
  'node.ts',
  'notify',
  'edge',
  'labels',
  'deploy-notes.ts',
  'default-restart.ts',
  'data-paths.ts',
  'anonymous-volumes.ts',
  'project-data.ts',
  'observed.ts',
  'stats',
  'service.ts',
  'dependencies.ts',
  'spec-changes.ts',
  'service-deploy.ts',
  'host-access.ts',
  ['task.ts', 'jobs'],
  'start-conditions.ts',
  'task-ports.ts',
  'container-template.ts',
  'secrets',
  ['cluster', 'kinds.ts', 'certificates', 'volumes', 'backup'],
  'published-ports.ts',
  'calls',
  'addresses',
  'traffic',
  'disk',
  'secret-users.ts',
  'rollback.ts',
  'data-rollback.ts',
  'releases',
  ['responses', 'diagnosis', 'images'],
  'access',
  'firewall',
]

/** Synchronous, deterministic code with no I/O, clock or randomness of its own, subfolders included. */
export const pureFolders: readonly string[] = [
  'mesh/base',
  'mesh/membership',
  'mesh/raft',
  'mesh/catalog',
  'mesh/discovery',
  'src/clients/compose',
  'src/clients/traefik-import',
  'src/ingress/balancing',
  'src/manager/alerts',
  'src/manager/allocator',
  'src/manager/backup/planning',
  'src/manager/health',
  'src/manager/homes',
  'src/manager/orchestrator',
  'src/manager/releases',
  'src/manager/scheduler',
  'src/manager/traffic',
  'src/manager/transfers',
  'src/model',
  'src/node/routing',
  'src/node/task',
  'src/wire/tables',
]

/** Packages that pure folders may import: synchronous, with no I/O, clock or randomness. */
export const purePackages: readonly string[] = [
  '@exodus/bytes/encoding-lite.js',
  'croner',
  'fastest-levenshtein',
  'immutable',
  'ipaddr.js',
  'quick-lru',
  're2js',
  'yaml',
]
