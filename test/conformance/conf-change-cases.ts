import { ConfChanger, type ConfChangeResult } from '#mesh/raft/confchange/conf-changer.ts'
import { describeConfiguration } from '#mesh/raft/tracker/configuration.ts'
import { getPeerStatus } from '#mesh/raft/raft-status.ts'
import { ProgressTracker } from '#mesh/raft/tracker/tracker.ts'
import type { ConfChangeKind, ConfChangeSingle } from '#mesh/raft/types.ts'
import type { Case } from './data-driven.ts'
import { renderPeer } from './etcd-text.ts'

const limits = { maxMessages: 10, maxBytes: Infinity }

/** Runs etcd's `simple`, `enter-joint` and `leave-joint` cases in sequence on one membership. */
export class ConfChangeCases {
  readonly #tracker = new ProgressTracker(limits)
  /** Increases with every case, so that `next` shows in which case a peer was added. */
  #lastIndex = 0

  run(testCase: Case): string {
    const changer = new ConfChanger(this.#tracker, limits, this.#lastIndex++)
    const change = perform(changer, testCase)
    if (change.kind === 'refused') return `${change.reason}\n`
    this.#tracker.setMembership(change.membership)
    const { configuration, progress } = this.#tracker
    const peers = Array.from(
      progress,
      ([id, peer]) => `${id}: ${renderPeer(getPeerStatus(id, peer))}\n`,
    )
    return `${describeConfiguration(configuration)}\n${peers.join('')}`
  }
}

function perform(changer: ConfChanger, { command, args, input }: Case): ConfChangeResult {
  const changes = parseConfChanges(input)
  switch (command) {
    case 'simple':
      return changer.simple(changes)
    case 'enter-joint': {
      const autoLeave = args.find(({ key }) => key === 'autoleave')?.values[0] === 'true'
      return changer.enterJoint(autoLeave, changes)
    }
    case 'leave-joint':
      return changes.length > 0
        ? { kind: 'refused', reason: 'this command takes no input' }
        : changer.leaveJoint()
    default:
      throw new Error(`unknown command ${command}`)
  }
}

const kinds: Readonly<Record<string, ConfChangeKind>> = {
  v: 'add-node',
  l: 'add-learner',
  r: 'remove-node',
  u: 'update-node',
}

/** Parses changes such as `v1 l2 r3 u4`: add voter, add learner, remove, update. */
export function parseConfChanges(text: string): ConfChangeSingle[] {
  const tokens = text.split(/\s+/).filter((token) => token !== '')
  return tokens.map((token) => {
    const kind = kinds[token.charAt(0)]
    const node = Number(token.slice(1))
    if (kind === undefined || !Number.isInteger(node)) throw new Error(`unknown change ${token}`)
    return { kind, node }
  })
}
