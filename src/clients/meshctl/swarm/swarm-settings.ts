// `swarm init`, `join` and `update`, and the flags that change the swarm's spec.
import { formatHostPort } from '#mesh/base/host-port.ts'
import type { ApiSwarm } from '#model/responses/objects.ts'
import type { CodedWarning } from '#model/warnings.ts'
import { invalidValue, usageError } from '../session/command-error.ts'
import {
  ifGiven,
  parseAvailability,
  parseCount,
  parseDurationNs,
  parsePairs,
  splitCsv,
} from '../flags/value-parsers.ts'
import { readText } from '../session/read-text.ts'
import { printWarnings, type Session } from '../session/session.ts'
import { parseSwitch } from '../flags/cluster-flags.ts'

type Spec = ApiSwarm['Spec']

/** The flags of `swarm ca` that also exist on `init` and `update`. */
export interface CaSettingFlags {
  readonly certExpiry?: string
  readonly externalCa?: readonly string[]
}

/** The flags of `swarm update`. */
export interface SpecFlags extends CaSettingFlags {
  readonly autolock?: string
  readonly taskHistoryLimit?: string
  readonly dispatcherHeartbeat?: string
  readonly maxSnapshots?: string
  readonly snapshotInterval?: string
}

interface JoinFlags {
  readonly advertiseAddr?: string
  readonly listenAddr?: string
  readonly dataPathAddr?: string
  readonly availability?: string
}

interface InitFlags extends JoinFlags, SpecFlags {
  readonly dataPathPort?: string
  readonly defaultAddrPool?: readonly string[]
  readonly defaultAddrPoolMaskLength?: string
  readonly forceNewCluster?: boolean
}

export async function initSwarm(session: Session, flags: InitFlags): Promise<void> {
  const { client, io } = session
  const { dataPathPort = '0', defaultAddrPool = [], defaultAddrPoolMaskLength: maskLength } = flags
  if (maskLength !== undefined && defaultAddrPool.length === 0) {
    io.err('Warning: --default-addr-pool-mask-length counts only with --default-addr-pool\n')
  }
  const id = await client.call('POST /swarm/init', {
    body: {
      ...entryFields(flags),
      DataPathPort: parseCount('--data-path-port', dataPathPort),
      DefaultAddrPool: defaultAddrPool.flatMap((text) => text.split(',')),
      SubnetSize: parseCount('--default-addr-pool-mask-length', maskLength ?? '0'),
      ForceNewCluster: flags.forceNewCluster === true,
      Spec: await applySpecFlags({}, flags),
    },
  })

  io.out(`Swarm initialized: current node (${id}) is now a manager.\n\n`)
  await printJoinCommand(session, 'worker', (await client.call('GET /swarm')).JoinTokens.Worker)
  io.out(
    "To add a manager to this swarm, run 'meshctl swarm join-token manager' and follow the instructions.\n",
  )
  printEntryWarnings(session, (await client.call('GET /info')).WarningCodes)
  const { UnlockKey: key } = await client.call('GET /swarm/unlockkey')
  if (key !== '') io.out(`\n${describeUnlockKey(key)}`)
}

const entryWarningCodes = new Set<CodedWarning['Code']>([
  'unused-setting',
  'rootless-engine',
  'outbound-only',
])

/** Prints those warnings of `GET /info` that concern a node that has just entered a cluster. */
export function printEntryWarnings({ io }: Session, warnings: readonly CodedWarning[] = []): void {
  for (const { Code, Text } of warnings) if (entryWarningCodes.has(Code)) io.err(`${Text}\n`)
}

export async function joinSwarm(
  session: Session,
  manager: string,
  flags: JoinFlags & { readonly token: string },
): Promise<void> {
  const { client, io } = session
  await client.call('POST /swarm/join', {
    body: { ...entryFields(flags), RemoteAddrs: [manager], JoinToken: flags.token },
  })
  const { Swarm, WarningCodes } = await client.call('GET /info')
  const role = Swarm.ControlAvailable ? 'manager' : 'worker'
  io.out(`This node joined a swarm as a ${role}.\n`)
  printEntryWarnings(session, WarningCodes)
}

const entryFields = (flags: JoinFlags): object => ({
  ListenAddr: flags.listenAddr,
  AdvertiseAddr: flags.advertiseAddr,
  DataPathAddr: flags.dataPathAddr,
  Availability: ifGiven(flags.availability, parseAvailability),
})

/**
 * `swarm update`: changes the swarm's settings, and prints the unlock key if that turns autolock
 * on.
 *
 * @throws CommandError (usage) if no flag is given.
 */
export async function updateSwarm(session: Session, flags: SpecFlags): Promise<void> {
  if (Object.keys(flags).length === 0) {
    throw usageError('nothing to change', 'add a flag; `meshctl swarm update --help` lists them')
  }
  await changeSpec(session, (spec) => applySpecFlags(spec, flags), 'Swarm updated.')
}

/** Changes the swarm's spec. It prints `doneText`, and the unlock key if the change turns autolock on. */
export async function changeSpec(
  session: Session,
  change: (spec: Spec) => Promise<Spec>,
  doneText: string,
): Promise<void> {
  const { client, io } = session
  const { UnlockKey: keyBefore } = await client.call('GET /swarm/unlockkey')
  printWarnings(session, { Warnings: await client.updateSwarm(change) })
  io.out(`${doneText}\n`)

  const key = keyBefore === '' ? (await client.call('GET /swarm/unlockkey')).UnlockKey : ''
  if (key !== '') io.out(describeUnlockKey(key))
}

const count = (flag: string, text?: string) => ifGiven(text, (it) => parseCount(flag, it))
const duration = (flag: string, text?: string) => ifGiven(text, (it) => parseDurationNs(flag, it))

/** Returns `spec` with the settings that the flags name. */
export async function applySpecFlags(spec: Spec, flags: SpecFlags): Promise<Spec> {
  const { externalCa } = flags
  const changes = {
    EncryptionConfig: { AutoLockManagers: parseSwitch('--autolock', flags.autolock) },
    Orchestration: {
      TaskHistoryRetentionLimit: ifGiven(flags.taskHistoryLimit, parseHistoryLimit),
    },
    Dispatcher: { HeartbeatPeriod: duration('--dispatcher-heartbeat', flags.dispatcherHeartbeat) },
    Raft: {
      KeepOldSnapshots: count('--max-snapshots', flags.maxSnapshots),
      SnapshotInterval: count('--snapshot-interval', flags.snapshotInterval),
    },
    CAConfig: {
      NodeCertExpiry: duration('--cert-expiry', flags.certExpiry),
      ExternalCAs:
        externalCa && (await Promise.all(externalCa.filter(Boolean).map(parseExternalCa))),
    },
  }

  const sections = Object.entries(changes).map(([name, fields]) => {
    const given = Object.entries(fields).filter(([, value]) => value !== undefined)
    return [name, { ...(spec[name] as object | undefined), ...Object.fromEntries(given) }] as const
  })
  return { ...spec, ...Object.fromEntries(sections) }
}

function parseHistoryLimit(text: string): number {
  if (/^-?\d{1,9}$/.test(text)) return Number(text)
  throw invalidValue('--task-history-limit', text, 'use a whole number')
}

/**
 * Parses a value of `--external-ca`. As in Docker, keys other than `protocol`, `url` and `cacert`
 * are options of the protocol.
 */
async function parseExternalCa(text: string): Promise<object> {
  const flag = '--external-ca'
  const { protocol, url, cacert, ...Options } = parsePairs(flag, splitCsv(flag, text))
  if (protocol?.toLowerCase() !== 'cfssl' || !url) {
    throw invalidValue(flag, text, 'write it as protocol=cfssl,url=https://HOST/api/v1/cfssl/sign')
  }
  return { Protocol: 'cfssl', URL: url, Options, CACert: cacert && (await readText(cacert)) }
}

/** Prints how a node joins through the connected manager. */
export async function printJoinCommand(
  { client, io }: Session,
  role: string,
  token: string,
): Promise<void> {
  const { Swarm } = await client.call('GET /info')
  const self = Swarm.RemoteManagers.find(({ NodeID }) => NodeID === Swarm.NodeID)
  const address = self?.Addr ?? formatHostPort({ host: Swarm.NodeAddr, port: 2377 })
  io.out(`To add a ${role} to this swarm, run the following command:\n\n`)
  io.out(`    meshctl swarm join --token ${token} ${address}\n\n`)
  io.out('Or, where meshd is not running yet:\n\n')
  io.out(`    meshd up --join ${token}@${address}\n\n`)
}

/** The text that presents an unlock key. */
export const describeUnlockKey = (key: string): string =>
  'To unlock a swarm manager after it restarts, run the `meshctl swarm unlock`\n' +
  `command and provide the following key:\n\n    ${key}\n\n` +
  'Remember to store this key in a safe place: without it you will not be able\n' +
  'to restart the manager.\n'
