// The `swarm` commands for tokens, keys and the CA, and `swarm leave`. Keys come from files or standard
// input, never from arguments.
import type { RotationQuery } from '#model/responses/endpoints/requests.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import {
  CommandError,
  exitCodes,
  invalidValue,
  toCommandError,
  usageError,
} from '../session/command-error.ts'
import { pollUntil } from '../rollout/wait.ts'
import { readText } from '../session/read-text.ts'
import { printWarnings, type Session } from '../session/session.ts'
import {
  applySpecFlags,
  describeUnlockKey,
  printJoinCommand,
  type CaSettingFlags,
} from './swarm-settings.ts'

/**
 * `swarm join-token`: prints the join command, after rotating the token if `--rotate` is set.
 *
 * @throws CommandError (usage) if the role is unknown.
 */
export async function showJoinToken(
  session: Session,
  role: string,
  flags: { readonly quiet?: boolean; readonly rotate?: boolean },
): Promise<void> {
  if (role !== 'manager' && role !== 'worker') {
    throw invalidValue('role', role, 'use manager or worker')
  }
  const { client, io } = session
  if (flags.rotate === true) {
    await rotate(session, role === 'manager' ? 'rotateManagerToken' : 'rotateWorkerToken')
  }
  const { JoinTokens } = await client.call('GET /swarm')
  const token = role === 'manager' ? JoinTokens.Manager : JoinTokens.Worker
  if (flags.quiet === true) return io.out(`${token}\n`)
  if (flags.rotate === true) io.out(`Successfully rotated ${role} join token.\n\n`)
  await printJoinCommand(session, role, token)
}

const rotate = ({ client }: Session, flag: keyof RotationQuery) =>
  client.updateSwarm(async (spec) => spec, { [flag]: 'true' })

export async function leaveSwarm(
  session: Session,
  flags: { readonly force?: boolean },
): Promise<void> {
  const query = { force: flags.force }
  const leaving = session.client.call('POST /swarm/leave', { query })
  printWarnings(session, await leaving.catch((error: unknown) => explainLeave(session, error)))
  session.io.out('Node left the swarm.\n')
}

/** Throws the error of `swarm leave`. It names a remote manager, because the user may have meant another node. */
async function explainLeave({ client }: Session, error: unknown): Promise<never> {
  if (refusalOf(error)?.code !== 'api/is-manager') throw error
  if ((await client.http.address()).kind === 'unix') throw error
  const { Name } = await client.call('GET /info')
  const { exitCode, text } = toCommandError(error)
  throw new CommandError(exitCode, {
    what: `\`swarm leave\` acts on the connected node, which is the manager ${Name}`,
    why: text.why,
    hint: 'name the machine that should leave: `meshctl node uninstall USER@HOST`',
  })
}

/**
 * `swarm unlock-key`: prints the unlock key, after rotating it if `--rotate` is set.
 *
 * @throws CommandError if autolock is off.
 */
export async function showUnlockKey(
  session: Session,
  flags: { readonly rotate?: boolean; readonly quiet?: boolean },
): Promise<void> {
  const { client, io } = session
  const { UnlockKey: before } = await client.call('GET /swarm/unlockkey')
  if (before === '') {
    const hint = 'turn on autolock with `meshctl cluster update --autolock=true`'
    throw new CommandError(exitCodes.error, { what: 'no unlock key is set', hint })
  }
  if (flags.rotate === true) await rotate(session, 'rotateManagerUnlockKey')
  const key = flags.rotate === true ? (await client.call('GET /swarm/unlockkey')).UnlockKey : before
  if (flags.quiet === true) return io.out(`${key}\n`)
  if (flags.rotate === true) io.out('Successfully rotated manager unlock key.\n\n')
  io.out(describeUnlockKey(key))
}

/**
 * `swarm unlock`: unlocks a locked manager. The key is read from stdin, because an argument would
 * show in the process list.
 *
 * @throws CommandError if the node is not locked or the key is empty.
 */
export async function unlock({ client, io }: Session): Promise<void> {
  const { Swarm } = await client.call('GET /info')
  if (Swarm.LocalNodeState !== 'locked') {
    throw new CommandError(exitCodes.conflict, { what: 'swarm is not locked' })
  }
  const key = await io.readSecret('Enter unlock key: ')
  if (key === '') throw usageError('the unlock key is empty', 'type it, or pipe it to stdin')
  await client.call('POST /swarm/unlock', { body: { UnlockKey: key } })
}

interface CaFlags extends CaSettingFlags {
  readonly rotate?: boolean
  readonly caCert?: string
  readonly caKey?: string
  readonly detach?: boolean
  readonly quiet?: boolean
}

/**
 * `swarm ca`: prints the root certificate, after rotating it if `--rotate` is set.
 *
 * @throws CommandError (usage) if a rotation flag is given without `--rotate`.
 */
export async function showOrRotateCa(session: Session, flags: CaFlags): Promise<void> {
  const { client, io } = session
  if (flags.rotate === true) {
    await startRotation(session, flags)
    if (flags.detach === true) return
    if (!(await waitForRotation(session, flags.quiet === true))) return
  } else if (Object.keys(flags).some((name) => name !== 'quiet')) {
    throw usageError('all flags except --quiet need --rotate', 'add --rotate')
  }
  const { TLSInfo } = await client.call('GET /swarm')
  io.out(`${TLSInfo.TrustRoot.trim()}\n`)
}

/**
 * Starts a rotation of the root CA. The certificate and key are read from files, so that the key
 * never appears in the process list.
 */
async function startRotation({ client, io }: Session, flags: CaFlags): Promise<void> {
  const { caCert, caKey, externalCa: servers } = flags
  const hasCertificate = caCert !== undefined
  const hasSigner = caKey !== undefined || servers !== undefined
  if (hasCertificate !== hasSigner) {
    throw usageError(
      '--ca-cert must be used together with --ca-key or --external-ca',
      'give both, or neither to generate a new CA',
    )
  }
  const externalCa = {
    SigningCACert: caCert === undefined ? '' : await readText(caCert),
    SigningCAKey: caKey === undefined ? '' : await readText(caKey),
  }
  const warnings = await client.updateSwarm(async (stored) => {
    const spec = await applySpecFlags(stored, flags)
    const current = spec.CAConfig
    const CAConfig = { ...current, ...externalCa, ForceRotate: (current?.ForceRotate ?? 0) + 1 }
    return { ...spec, CAConfig }
  })
  for (const warning of warnings) io.err(`Warning: ${warning}\n`)
}

/**
 * Waits until the rotation of the root CA is complete. Returns false if the user interrupts the
 * wait.
 */
async function waitForRotation({ client, io }: Session, isQuiet: boolean): Promise<boolean> {
  const report = (text: string): void => {
    if (!isQuiet) io.err(text)
  }
  report('rotating the root CA: all nodes get new certificates …\n')
  const isComplete = await pollUntil(
    io,
    async () => !(await client.call('GET /swarm')).RootRotationInProgress,
  )
  if (isComplete) report('rotation complete; the join tokens have changed\n')
  else report('stopped waiting; the rotation continues in the background\n')
  return isComplete
}
