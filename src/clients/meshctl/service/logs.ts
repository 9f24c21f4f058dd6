import { StringDecoder } from 'node:string_decoder'
import type { TimeRange } from '#model/responses/endpoints/requests.ts'
import { nullIfNotFound } from '../../api-client/client-error.ts'
import type { LogSubject } from '../../api-client/mesh-client.ts'
import { invalidValue, usageError } from '../session/command-error.ts'
import { parseTimestamp } from '../flags/value-parsers.ts'
import { shortId } from '../output/format.ts'
import { nodeName, type Session } from '../session/session.ts'
import { noSuchService } from './find-service.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { namespaceLabel } from '#model/docker.ts'

/** The flags that `service logs` and `stack logs` share, as `withLogFlags` declares them. */
export interface LogSelection extends TimeRange {
  readonly follow?: boolean
  readonly timestamps?: boolean
  readonly tail?: string
}

interface LogFlags extends LogSelection {
  readonly details?: boolean
  readonly raw?: boolean
  readonly resolve: boolean
  readonly taskIds: boolean
  readonly trunc: boolean
}

/** `service logs`: prints the logs of a service or task, or else of the stack with that name. */
export async function showNamedLogs(
  session: Session,
  name: string,
  flags: LogFlags,
): Promise<void> {
  const { io, client } = session
  io.exitOnClosedOutput()
  const members = await client.services({ label: [`${namespaceLabel}=${name}`] })
  const namesakes = members.length > 0 ? await client.services({ name: [name] }) : []
  const isStack = members.length > 0 && !namesakes.some(({ Spec }) => Spec.Name === name)
  await (isStack ? showLogsOfAll(session, members, flags) : showLogs(session, name, flags))
}

/** Prints the logs of services, one service after the other, or with `--follow` all at once. */
export async function showLogsOfAll(
  session: Session,
  services: readonly ApiService[],
  flags: LogFlags,
): Promise<void> {
  const nodeNames: NodeNames = new Map()
  const show = (service: ApiService): Promise<void> => {
    const subject = subjectOf(service)
    const raw = flags.raw === true || subject.hasTerminal
    return printLog(session, subject, { ...flags, raw }, nodeNames)
  }
  const sorted = services.toSorted((left, right) => left.Spec.Name.localeCompare(right.Spec.Name))
  if (flags.follow === true) await Promise.all(sorted.map(show))
  else for (const service of sorted) await show(service)
}

/**
 * Prints the lines of a service or task in Docker's format, `web.1.<task>@<node>    | line`.
 *
 * @throws CommandError (usage) if `--tail` is invalid, or a service with a TTY is read without `--raw`.
 */
export async function showLogs(
  session: Session,
  reference: string,
  flags: LogFlags,
): Promise<void> {
  await printLog(session, await findSubject(session, reference), flags, new Map())
}

/** The names of the nodes that a command has asked for, by id. */
type NodeNames = Map<string, Promise<string>>

async function printLog(
  session: Session,
  subject: ResolvedSubject,
  flags: LogFlags,
  nodeNames: NodeNames,
): Promise<void> {
  const { io, client } = session
  const { tail = 'all', raw: isRaw = false, timestamps = false } = flags
  if (!/^(?:all|\d{1,9})$/.test(tail)) {
    throw invalidValue('--tail', tail, 'use a number of lines, or all')
  }
  if (subject.hasTerminal && !isRaw) {
    throw usageError(
      'the logs of a service with a TTY cannot be prefixed with task names',
      'add --raw',
    )
  }

  const frames = client.logs(subject, {
    follow: flags.follow ?? false,
    timestamps,
    details: flags.details === true || !isRaw,
    tail,
    since: parseTimestamp(io, 'since', flags.since),
    until: parseTimestamp(io, 'until', flags.until),
  })

  const cache = new Map<string, string>()
  const prefixOf = async (details: string): Promise<string> => {
    const prefix =
      cache.get(details) ?? (await fetchPrefix(session, details, flags, subject, nodeNames))
    if (cache.size < maxCachedNames) cache.set(details, prefix)
    return prefix
  }

  // A chunk or a message can end in the middle of a character.
  const decoders = { stdout: new StringDecoder('utf8'), stderr: new StringDecoder('utf8') }
  for await (const { stream, message } of frames) {
    const text = isRaw ? message : await prefixTaskName(Buffer.from(message), prefixOf, flags)
    if (stream === 'stderr') io.err(decoders.stderr.write(text), 'raw')
    else io.out(decoders.stdout.write(text), 'raw')
  }
}

interface ResolvedSubject extends LogSubject {
  readonly hasTerminal: boolean
  /** The number of digits of the highest slot. */
  readonly padding: number
}

function subjectOf({ ID, Spec }: ApiService): ResolvedSubject {
  const { TTY } = Spec.TaskTemplate.ContainerSpec
  const padding = String(
    Spec.Mode?.Replicated?.Replicas ?? Spec.Mode?.ReplicatedJob?.TotalCompletions ?? 0,
  ).length
  return { kind: 'service', id: ID, hasTerminal: TTY === true, padding }
}

async function findSubject({ client }: Session, reference: string): Promise<ResolvedSubject> {
  const service = await client.call('GET /services/{}', reference).catch(nullIfNotFound)
  if (service !== null) return subjectOf(service)
  const task = await client.call('GET /tasks/{}', reference).catch(nullIfNotFound)
  if (task === null) throw await noSuchService(client, reference, 'task or service')
  const hasTerminal = task.Spec.ContainerSpec.TTY === true
  return { kind: 'task', id: task.ID, hasTerminal, padding: String(task.Slot ?? 0).length }
}

/**
 * Puts the task's name into a log message: `time details text` becomes `time name | details text`.
 * It also ends a message without a newline, such as a prompt, because the next name must start a line.
 */
async function prefixTaskName(
  message: Buffer,
  prefixOf: (details: string) => Promise<string>,
  { timestamps }: LogFlags,
): Promise<Buffer> {
  const timeEnd = timestamps ? message.indexOf(' ') + 1 : 0
  const detailsEnd = message.indexOf(' ', timeEnd) + 1
  const prefix = Buffer.from(await prefixOf(message.toString('utf8', timeEnd, detailsEnd - 1)))
  const lineEnd = Buffer.from(message.at(-1) === 0x0a ? '' : '\n')
  return Buffer.concat([
    message.subarray(0, timeEnd),
    prefix,
    message.subarray(detailsEnd),
    lineEnd,
  ])
}

/** Builds `name    | ` from the ids in a message's details. With `--details`, the other details follow. */
async function fetchPrefix(
  { client }: Session,
  details: string,
  flags: LogFlags,
  subject: ResolvedSubject,
  nodeNames: NodeNames,
): Promise<string> {
  const context = new Map<string, string>()
  const rest: string[] = []
  for (const part of details.split(',')) {
    const [, key, value] = /^com\.docker\.swarm\.(\w+\.id)=(.*)$/.exec(part) ?? []
    if (key === undefined || value === undefined) rest.push(part)
    else context.set(key, decodeURIComponent(value))
  }

  const id = context.get('task.id') ?? ''
  const node = context.get('node.id') ?? ''
  const task = await client.call('GET /tasks/{}', id).catch(() => null)
  const slot = String(task?.Slot ?? 0)
  const service = flags.resolve ? task?.ServiceName : context.get('service.id')
  const fetchName = () => client.call('GET /nodes/{}', node).then(nodeName, () => node)
  const nodeLabel = flags.resolve ? await nodeNames.getOrInsertComputed(node, fetchName) : node

  const idSuffix = flags.taskIds ? `.${flags.trunc ? shortId(id) : id}` : ''
  const padding = ' '.repeat(Math.max(0, subject.padding - slot.length))
  const name = `${service ?? context.get('service.id')}.${slot}${idSuffix}@${nodeLabel}`
  const extra = flags.details ? rest.join(',') : ''
  return `${name}${padding}    | ${extra && `${extra} `}`
}

const maxCachedNames = 10_000
