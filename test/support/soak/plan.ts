// Draws the rounds of the soak test. A round depends only on the seed and its number.
import { hash } from 'node:crypto'
import { SeededRandom, shuffled, type Random } from '#mesh/base/random.ts'
import { actions, type ActionDraw } from './actions.ts'
import { machineNames, type MachineName } from './cluster.ts'
import { faults } from './faults.ts'
import { servicesOf } from './stacks.ts'

export interface PlannedAction {
  readonly name: string
  readonly atMs: number
  readonly draw: ActionDraw
  /** The pause before the inverse. Null if the action stands. */
  readonly inverseAfterMs: number | null
}

export interface PlannedFault {
  readonly name: string
  readonly atMs: number
  readonly durationMs: number
  readonly node: MachineName
  readonly peer: MachineName
}

export interface RoundPlan {
  readonly actions: readonly PlannedAction[]
  readonly faults: readonly PlannedFault[]
}

/** The actions of a round start within this time. */
const windowMs = 25_000
/** On both sides of the times after which a node is silent (2.5 s), lost (15 s) or unusable (30 s). */
const durationsMs = [1000, 5000, 5000, 10_000, 20_000, 40_000]
/** A fault starts within one of these times after its action. A move switches over late. */
const faultWindowsMs = [6000, 6000, 30_000]
const roundsPerBlackout = 8

export const pick = <T>(items: readonly T[], random: Random): T =>
  items[random.below(items.length)] as T

/** @param allowsRestarts - Without it, the round has no faults, and every process stays. */
export function planRound(seed: string, round: number, allowsRestarts: boolean): RoundPlan {
  const random = new SeededRandom(hash('sha256', `${seed} ${round}`, 'buffer').readUInt32BE())
  let candidates = Object.entries(actions)
    .filter(([, action]) => allowsRestarts || !action.restartsProcesses)
    .flatMap(([name, action]) =>
      Array.from({ length: action.weight ?? 1 }, () => ({ name, action })),
    )

  const mixed = Array.from({ length: 4 + random.below(4) }, (_, at): PlannedAction => {
    const { name, action } = pick(candidates, random)
    candidates = candidates.filter((it) => !action.group || it.action.group !== action.group)
    const inverseAfterMs = action.inverse ? pick([null, null, 0, 0, 1000, 5000], random) : null
    const draw = drawArguments(`r${round}a${at}`, random)
    return { name, atMs: random.below(windowMs), draw, inverseAfterMs }
  })

  const lone = mixed.find(({ name }) => actions[name]?.isAlone)
  const planned = lone ? [lone] : mixed
  if (lone && actions[lone.name]?.ownFault) return { actions: planned, faults: [] }

  const faultCount = allowsRestarts ? pick([0, 3, 4, 5], random) : 0
  const drawn = Array.from({ length: faultCount }, () => drawFault(pick(planned, random), random))
  const [first] = drawn
  const isBlackout = first !== undefined && random.below(roundsPerBlackout) === 0
  return { actions: planned, faults: isBlackout ? blackoutAt(first) : drawn }
}

/** Cuts the power of all machines at once, so that only what Raft has written to disk survives. */
const blackoutAt = (fault: PlannedFault): PlannedFault[] =>
  machineNames.map((node) => ({ ...fault, name: 'cut the power', node }))

function drawArguments(unique: string, random: Random): ActionDraw {
  const [node, otherNode] = shuffled(machineNames, random) as [MachineName, MachineName]
  const stack = pick(['shop', 'blog'] as const, random)
  const service = pick(servicesOf(stack), random)
  return { node, otherNode, stack, service, unique, detach: pick(['', '--detach'], random) }
}

/** Draws a fault that starts just before an action or during it, often on the action's node. */
function drawFault({ atMs, draw }: PlannedAction, random: Random): PlannedFault {
  const node = pick([draw.node, ...machineNames], random)
  const peers = machineNames.filter((name) => name !== node)
  return {
    name: pick([...Object.keys(faults), 'cut the power', 'cut the power'], random),
    atMs: Math.max(0, atMs - 1500 + random.below(pick(faultWindowsMs, random))),
    durationMs: pick(durationsMs, random),
    node,
    peer: pick(peers, random),
  }
}
