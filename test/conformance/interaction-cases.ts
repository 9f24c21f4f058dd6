import { encodeConfChangeV1 } from '#mesh/raft/confchange/conf-change.ts'
import { makeMessage, noBytes } from '#mesh/raft/message.ts'
import type { RaftOptions } from '#mesh/raft/raft-options.ts'
import type { ConfChange, Message, RaftId, Snapshot } from '#mesh/raft/types.ts'
import { parseConfChanges } from './conf-change-cases.ts'
import type { Argument, Case } from './data-driven.ts'
import { messageNames, renderMessage } from './etcd-text.ts'
import { errorTexts, InteractionEnv } from './interaction-env.ts'
import { InteractionMember } from './interaction-member.ts'

type Command = (env: InteractionEnv, testCase: Case) => string | void

/** Runs etcd's interaction commands on one group of nodes. A command returns text on error. */
export class InteractionCases {
  readonly #env = new InteractionEnv()

  run(testCase: Case): string {
    const command = commands[testCase.command]
    if (command === undefined) throw new Error(`unknown command ${testCase.command}`)
    const error = command(this.#env, testCase) ?? ''
    const written = this.#env.takeOutput()
    const output = this.#env.isQuiet ? error : written + error
    return output === '' ? 'ok' : output
  }
}

const commands: Readonly<Record<string, Command>> = {
  // A debugging aid in etcd's transcripts.
  _breakpoint: () => {},
  'add-nodes': addNodes,
  campaign: (env, testCase) => memberOf(env, testCase).node.campaign(),
  compact,
  'deliver-msgs': deliverMessages,
  'log-level': (env, { args }) => env.setLevel(args[0]?.key ?? ''),
  'process-ready': processReady,
  propose: (env, testCase) => {
    const data = new TextEncoder().encode(testCase.args[1]?.key)
    return errorOf(memberOf(env, testCase).node.propose(data))
  },
  'propose-conf-change': proposeConfChange,
  'raft-log': (env, testCase) => env.writeLog(memberOf(env, testCase)),
  'raft-state': (env) => env.writeStates(),
  'report-unreachable': (env, testCase) => {
    const [reporter, lost = 0] = idsOf(testCase)
    env.member(reporter ?? 0).node.reportUnreachable(lost)
  },
  'send-snapshot': sendSnapshot,
  'set-randomized-election-timeout': (env, testCase) => {
    memberOf(env, testCase).node.overrideElectionTicks(numberOf(testCase, 'timeout'))
  },
  stabilize,
  status: (env, testCase) => env.writeStatus(memberOf(env, testCase)),
  'tick-election': (env, testCase) => {
    const { node, options } = memberOf(env, testCase)
    for (let tick = 0; tick < options.electionTicks; tick++) node.tick()
  },
  'tick-heartbeat': (env, testCase) => {
    const { node, options } = memberOf(env, testCase)
    for (let tick = 0; tick < options.heartbeatTicks; tick++) node.tick()
  },
  'transfer-leadership': (env, testCase) => {
    env.member(numberOf(testCase, 'from')).node.transferLeader(numberOf(testCase, 'to'))
  },
}

/** Transcripts run without limits unless they set one. */
const defaultOptions: Omit<RaftOptions, 'id'> = {
  electionTicks: 3,
  heartbeatTicks: 1,
  maxBytesPerMessage: Infinity,
  maxCommittedBytesPerReady: Infinity,
  maxUncommittedBytes: Infinity,
  maxInflightMessages: 2 ** 31 - 1,
  maxInflightBytes: Infinity,
  isPreVoteOn: false,
  isCheckQuorumOn: false,
  stepDownOnRemoval: false,
  disableConfChangeValidation: false,
  disableProposalForwarding: false,
  acceptsSnapshotWithoutSelf: false,
  readOnly: 'safe',
}

/** Returns the etcd feature that a case needs and `mesh/raft` does not implement, or null. */
export function unsupportedFeatureOf(testCase: Case): string | null {
  const { command, args } = testCase
  if (command === 'forget-leader') return 'forget-leader'
  const isThread = command === 'process-append-thread' || command === 'process-apply-thread'
  const isAsync = args.some(({ key, values }) => key === asyncOption && values[0] === 'true')
  return isThread || (command === 'add-nodes' && isAsync) ? 'asynchronous storage writes' : null
}

const asyncOption = 'async-storage-writes'

const optionReaders: Readonly<Record<string, (value: string) => Partial<RaftOptions>>> = {
  [asyncOption]: () => ({}),
  inflight: (value) => ({ maxInflightMessages: Number(value) }),
  prevote: (value) => ({ isPreVoteOn: value === 'true' }),
  checkquorum: (value) => ({ isCheckQuorumOn: value === 'true' }),
  'max-committed-size-per-ready': (value) => ({ maxCommittedBytesPerReady: Number(value) }),
  'disable-conf-change-validation': (value) => ({ disableConfChangeValidation: value === 'true' }),
  'read-only': (value) => ({ readOnly: value === 'lease-based' ? 'lease-based' : 'safe' }),
  'step-down-on-removal': (value) => ({ stepDownOnRemoval: value === 'true' }),
}

function addNodes(env: InteractionEnv, testCase: Case): string | void {
  const [count, ...args] = testCase.args
  const start = readStart(testCase)
  if (start.meta.term > 0 && start.meta.index <= 1) {
    return 'index must be specified as > 1 due to bootstrap'
  }
  let options: Omit<RaftOptions, 'id'> = { ...defaultOptions, applied: start.meta.index }
  for (const { key, values } of args) {
    // As in etcd, unknown options are ignored.
    options = { ...options, ...optionReaders[key]?.(values[0] ?? '') }
  }
  for (let added = 0; added < Number(count?.key); added++) {
    const nodeOptions = { ...options, id: env.members.length + 1 }
    env.members.push(new InteractionMember(nodeOptions, start, (text) => env.warn(text)))
  }
}

/** Returns the nodes' initial snapshot. It has term 0 if the case specifies none. */
function readStart(testCase: Case): Snapshot {
  const voters = valuesOf(testCase, 'voters').map(Number)
  const learners = valuesOf(testCase, 'learners').map(Number)
  const confState = { voters, learners, votersOutgoing: [], learnersNext: [], autoLeave: false }
  const content = valuesOf(testCase, 'content')[0] ?? ''
  const index = Number(valuesOf(testCase, 'index')[0] ?? 0)
  const isEmpty = index === 0 && voters.length === 0 && learners.length === 0 && content === ''
  return {
    meta: { index, term: isEmpty ? 0 : 1, confState },
    data: new TextEncoder().encode(content),
  }
}

function compact(env: InteractionEnv, testCase: Case): string | void {
  const member = memberOf(env, testCase)
  const result = member.log.compact(Number(testCase.args[1]?.key))
  if (result === 'compacted') return 'requested index is unavailable due to compaction'
  env.writeLog(member)
}

function deliverMessages(env: InteractionEnv, testCase: Case): void {
  const kind = kindNamed(valuesOf(testCase, 'type')[0])
  let handled = 0
  for (const { key, values } of testCase.args) {
    if (values.length === 0) {
      const messages = env.takeMessages(Number(key), kind)
      handled += messages.length
      env.deliver(messages)
    }
    for (const id of key === 'drop' ? values : []) {
      const messages = env.takeMessages(Number(id), kind, true)
      handled += messages.length
      for (const message of messages) env.write(`dropped: ${renderMessage(message)}\n`)
    }
  }
  if (handled === 0) env.write('no messages\n')
}

function kindNamed(name: string | undefined): Message['kind'] | null {
  if (name === undefined) return null
  const found = Object.entries(messageNames).find(([, etcdName]) => etcdName === name)
  if (found === undefined) throw new Error(`unknown message type ${name}`)
  return found[0] as Message['kind']
}

function processReady(env: InteractionEnv, testCase: Case): void {
  const ids = idsOf(testCase)
  for (const id of ids) {
    if (ids.length === 1) {
      env.processReady(env.member(id))
    } else {
      env.write(`> ${id} handling Ready\n`)
      env.indented(() => env.processReady(env.member(id)))
    }
  }
}

function proposeConfChange(env: InteractionEnv, testCase: Case): string | void {
  const { id, node } = memberOf(env, testCase)
  const changes = parseConfChanges(testCase.input)
  if (valuesOf(testCase, 'v1')[0] !== 'true') {
    const transition = transitions[valuesOf(testCase, 'transition')[0] ?? 'auto']
    if (transition === undefined) throw new Error('unknown transition')
    return errorOf(node.proposeConfChange({ transition, changes, context: noBytes }))
  }
  const [change] = changes
  if (change === undefined || changes.length > 1) throw new Error('v1 makes one change')
  const data = encodeConfChangeV1(change, noBytes)
  const entries = [{ term: 0, index: 0, kind: 'conf-change' as const, data }]
  return errorOf(node.step(makeMessage('propose', 0, { from: id, entries })))
}

const transitions: Readonly<Record<string, ConfChange['transition']>> = {
  auto: 'auto',
  implicit: 'joint-implicit',
  explicit: 'joint-explicit',
}

function sendSnapshot(env: InteractionEnv, testCase: Case): void {
  const [from = 0, to = 0] = idsOf(testCase)
  const { node, latest } = env.member(from)
  const { term } = node.status()
  const message = makeMessage('snapshot', to, { from, term, snapshot: latest })
  env.messages.push(message)
  env.write(renderMessage(message))
}

function stabilize(env: InteractionEnv, testCase: Case): string | void {
  const before = env.level
  const error = env.setLevel(valuesOf(testCase, 'log-level')[0] ?? before)
  if (error !== undefined) return error
  const ids = idsOf(testCase)
  env.stabilize(ids.length === 0 ? env.members : ids.map((id) => env.member(id)))
  if (env.isQuiet) env.takeOutput()
  env.setLevel(before)
}

const memberOf = (env: InteractionEnv, testCase: Case): InteractionMember =>
  env.member(idsOf(testCase)[0] ?? 0)

/** Returns the arguments that are bare numbers. */
const idsOf = ({ args }: Case): RaftId[] => args.filter(isBareNumber).map(({ key }) => Number(key))

const isBareNumber = ({ key, values }: Argument): boolean =>
  values.length === 0 && /^\d+$/.test(key)

const valuesOf = ({ args }: Case, key: string): readonly string[] =>
  args.find((arg) => arg.key === key)?.values ?? []

const numberOf = (testCase: Case, key: string): number => Number(valuesOf(testCase, key)[0])

const errorOf = (result: 'ok' | keyof typeof errorTexts): string | void =>
  result === 'ok' ? undefined : errorTexts[result]
