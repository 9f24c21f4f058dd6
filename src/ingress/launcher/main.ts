// Entry point of the launcher: `main.ts PLAN NODE_ARGUMENTS…`, with a `LaunchPlan` as JSON. It starts
// as root, confines its main thread, and executes the ingress in its place. execve(2) ends Node's
// other threads, so every thread of the ingress is confined. It loads little, to start quickly.

import { closeSync, existsSync, openSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { dirname } from 'node:path'
import { errorMessage, orNull } from '#mesh/base/mesh-error.ts'
import { hostRemedies } from '#model/remedies.ts'
import type { NodeError } from '#model/node-errors.ts'
import {
  changeUser,
  includesCapability,
  limitCapabilities,
  permittedCapabilities,
  raiseLockedMemoryLimit,
  useOnlyCapability,
  withFileAccessOf,
  type UserIds,
} from '#platform/kernel/sandbox/credentials.ts'
import { restrictPaths } from '#platform/kernel/sandbox/landlock.ts'
import {
  closedFolderAbove,
  enterMountNamespace,
  exposeDevice,
  exposeOnly,
} from '#platform/kernel/sandbox/mounts.ts'
import { keepAcrossExec } from '#platform/kernel/sandbox/raw-syscall.ts'
import { filterSyscalls } from '#platform/kernel/sandbox/seccomp.ts'
import { getSyscalls, readThreadStatus } from '#platform/kernel/syscalls.ts'
import { prepareRings } from '#platform/kernel/uring/restricted-rings.ts'
import {
  confinementVariable,
  nameCopiesVariable,
  nameFiles,
  spoolVariable,
  unnamedFileFlags,
  type Confinement,
  type PreparedRings,
} from '#platform/kernel/confinement.ts'
import { productFiles, productRoot } from '#platform/runtime/paths.ts'
import { descriptorChannelFd, type LaunchPlan } from '#wire/ingress-launch.ts'

const tunDevice = '/dev/net/tun'
/**
 * How many io_uring rings are created beyond one for each worker: one for the probe, and four for
 * the successors of failed workers. Later successors use epoll.
 */
const spareRings = 5
const systemPaths = ['/usr', '/lib', '/lib64', '/nix/store', '/sys']
/**
 * What the ingress may read in `/etc`: the settings for libraries, name lookups, the time zone and
 * trusted roots. Other settings may hold a join token.
 */
const etcPaths = [
  'ld.so.cache ld.so.preload nsswitch.conf host.conf gai.conf localtime timezone',
  'ssl/certs ssl/cert.pem ssl/openssl.cnf ca-certificates crypto-policies',
  'pki/ca-trust pki/tls/certs pki/tls/openssl.cnf',
].flatMap((names) => names.split(' ').map((name) => `/etc/${name}`))
/** What the ingress may read in `/proc`. The rest has the command lines of other processes. */
const procPaths = ['self', 'sys', 'cpuinfo', 'meminfo', 'stat'].map((name) => `/proc/${name}`)
/** The environment variables that name files which the ingress reads. */
const pathVariables = ['NODE_EXTRA_CA_CERTS', 'SSL_CERT_FILE', 'SSL_CERT_DIR', 'OPENSSL_CONF']
/**
 * The environment variables that the ingress keeps. The rest of the daemon's environment may hold
 * credentials, such as a join token.
 */
const inheritedVariables = new Set([
  ...pathVariables,
  ...'NODE_USE_SYSTEM_CA LD_LIBRARY_PATH UV_THREADPOOL_SIZE RES_OPTIONS'.split(' '),
  'MALLOC_MMAP_THRESHOLD_',
  ...'JOURNAL_STREAM TZ LANG TERM NO_COLOR FORCE_COLOR'.split(' '),
])

const [planText = '', ...nodeArguments] = process.argv.slice(2)
const plan = JSON.parse(planText) as LaunchPlan
/** Node, and the libraries that it has loaded. */
const programFiles = [
  process.execPath,
  ...new Set(readFileSync('/proc/self/maps', 'utf8').match(/\/.*\.so(?:\.\d+)*$/gm)),
]
const neededPaths = [
  ...programFiles,
  ...productFiles,
  ...pathVariables.flatMap((name) => process.env[name]?.split(':') ?? []),
]
  .filter((path) => path.startsWith('/') && existsSync(path))
  .flatMap((path) => [path, realpathSync(path)])

keepAcrossExec(descriptorChannelFd)
const cache = passFolder(plan.cacheDir)
const nameCopies = passFolder(plan.nameCopiesDir ?? null)
const spool = passFolder(process.env[spoolVariable] ?? null)
const error = becomeUser(plan.user)
if (error === null) {
  const retained = Object.entries(process.env).filter(([name]) => inheritedVariables.has(name))
  execute(confine(), {
    ...Object.fromEntries(retained),
    ...(cache !== null && { NODE_COMPILE_CACHE: cache }),
    ...(nameCopies !== null && { [nameCopiesVariable]: nameCopies }),
    ...(spool !== null && { [spoolVariable]: spool }),
  })
} else {
  execute({ landlock: 0, hasFilter: false, error: error.text, remedy: error.remedy }, process.env)
}

/** Returns a path to a folder by way of a descriptor, because the user cannot enter the data directory. */
function passFolder(path: string | null): string | null {
  if (path === null) return null
  const fd = openSync(path, 'r')
  keepAcrossExec(fd)
  return `/proc/self/fd/${fd}`
}

function execute(confinement: Confinement, environment: NodeJS.ProcessEnv): void {
  const env = { ...environment, [confinementVariable]: JSON.stringify(confinement) }
  process.execve?.(process.execPath, [process.execPath, ...nodeArguments], env)
}

/**
 * Changes from root to the ingress's user. Returns null after a success. Otherwise the process is
 * still root, and the result says why.
 */
function becomeUser(user: UserIds): NodeError | null {
  const permitted = permittedCapabilities(readThreadStatus())
  // The daemon has the same capabilities, and must be able to kill an ingress that hangs.
  const missing = (['CAP_SETUID', 'CAP_SETGID', 'CAP_KILL'] as const).filter(
    (name) => !includesCapability(permitted, name),
  )
  if (missing.length > 0) {
    return { text: `meshd lacks ${missing.join(' and ')}`, remedy: hostRemedies.grantCapability }
  }

  try {
    const unreachable = exposeFiles(user)
    if (unreachable !== null) return unreachable
    raiseLockedMemoryLimit()
    changeUser(user)
    return null
  } catch (cause) {
    return {
      text: `it cannot become user ${user.uid}: ${errorMessage(cause)}`,
      remedy: hostRemedies.chooseUser,
    }
  }
}

/**
 * Lets the user reach its files, also below a folder such as `/root`, and the TAP device, and hides a
 * data directory that is open to all. That takes a mount namespace, which an installed package on a
 * usual machine does not need.
 *
 * @returns What the user still cannot open, with a remedy. Null if there is nothing.
 */
function exposeFiles(user: UserIds): NodeError | null {
  const needed = [...new Set(neededPaths)]
  const tun = statSync(tunDevice, { throwIfNoEntry: false })
  // Root may be denied the device too, as in a container.
  const needsTun = canOpen(tunDevice, 'r+')
  const [byFolder, isTunClosed, isDataOpen] = withFileAccessOf(user, () => [
    Map.groupBy(needed, closedFolderAbove),
    needsTun && !canOpen(tunDevice, 'r+'),
    closedFolderAbove(`${plan.dataDir}/.`) === undefined,
  ])
  byFolder.delete(undefined)
  // Last, because it may contain the other folders.
  const inDataDir = needed.filter((path) => path.startsWith(`${plan.dataDir}/`))
  if (isDataOpen) byFolder.set(plan.dataDir, inDataDir)

  // The check below reports a failure that matters.
  orNull(() => {
    if (byFolder.size > 0 || isTunClosed) enterMountNamespace()
    for (const [folder = '', paths] of byFolder) exposeOnly(folder, paths)
    if (isTunClosed && tun !== undefined) exposeDevice(tunDevice, tun.rdev)
  })

  return withFileAccessOf(user, () => {
    const path = needed.find((each) => !canOpen(each, 'r'))
    if (path !== undefined) {
      return { text: `user ${user.uid} cannot read ${path}`, remedy: hostRemedies.openPath }
    }
    if (!needsTun || canOpen(tunDevice, 'r+')) return null
    return { text: `user ${user.uid} cannot open ${tunDevice}`, remedy: hostRemedies.openTun }
  })
}

function canOpen(path: string, flags: 'r' | 'r+' | number): boolean {
  return orNull(() => closeSync(openSync(path, flags, 0o600))) !== null
}

/**
 * Creates the only io_uring rings that the ingress will have, and keeps them open across execve(2).
 */
function passRings(): PreparedRings {
  const calls = getSyscalls()
  if (calls === null || !plan.usesRings) return { fds: [], params: [], errno: null }
  // This exempts them from RLIMIT_MEMLOCK, but not from `kernel.io_uring_disabled`.
  useOnlyCapability('CAP_IPC_LOCK')
  const rings = prepareRings(calls, (plan.workers ?? availableParallelism()) + spareRings)
  for (const fd of rings.fds) keepAcrossExec(fd)
  return rings
}

/**
 * Confines this thread with every protection that the kernel has: fewer capabilities, Landlock and
 * a system call filter.
 */
function confine(): Confinement {
  process.chdir('/')
  const rings = passRings()
  // For ports below 1024, to connect to a task from a client's address, and for `lockProgram` where
  // RLIMIT_MEMLOCK cannot be lifted, as in a container.
  limitCapabilities(['CAP_NET_BIND_SERVICE', 'CAP_NET_RAW', 'CAP_IPC_LOCK'])

  // `/etc/resolv.conf` is often a link into a folder of its own, in which the file gets replaced.
  const resolverFolder = dirname(orNull(() => realpathSync('/etc/resolv.conf')) ?? '/')
  const isOwnFolder = /^\/(?:run|etc)\/./.test(resolverFolder)
  const lookupPaths = [nameFiles, nameCopies ?? [], isOwnFolder ? resolverFolder : []].flat()
  // Without `O_TMPFILE`, a file has a name until it is open.
  const needsNames = spool !== null && !canOpen(spool, unnamedFileFlags)
  const landlock = restrictPaths({
    read: [...systemPaths, ...etcPaths, ...procPaths, ...lookupPaths, productRoot, ...neededPaths],
    execute: programFiles,
    // The device may appear later, with its module.
    device: ['/dev/null', '/dev/urandom', existsSync('/dev/net') ? '/dev/net' : '/dev'],
    unnamed: spool === null ? [] : [spool],
    write: [cache ?? [], needsNames ? spool : []].flat(),
  })
  return { landlock, hasFilter: filterSyscalls(['io_uring_setup']), rings }
}
