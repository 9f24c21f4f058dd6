/**
 * What we claim, measured: `npm run bench [-- name …]`, all of it by default, one after the other.
 * Fails when a figure is not what it must be. `--help` lists names and options.
 */
import { loadavg } from 'node:os'
import { parseAsked, usage, type Asked } from './asked.ts'
import { measureFailover } from './failover.ts'
import { describeFigure, isMissed, type Figure } from './figure.ts'
import { measureGrowth } from './growth.ts'
import { measureIdleConnections } from './idle-connections.ts'
import { measureIdle } from './idle.ts'
import { measureIngress } from './ingress.ts'
import { missingPrograms } from './ingress/programs.ts'
import { measureLostDaemon, measureLostNode, measureSilentNode } from './lost-node.ts'
import { measureOpenLoop } from './open-loop.ts'
import { measureProposals } from './proposals.ts'

type Given = Omit<Asked, 'names'>

const benches: Readonly<Record<string, (given: Given) => Promise<Figure[]>>> = {
  proposals: measureProposals,
  idle: measureIdle,
  failover: measureFailover,
  'lost-node': measureLostNode,
  'silent-node': measureSilentNode,
  'lost-daemon': measureLostDaemon,
  ingress: (given) =>
    measureIngress({ rounds: 7, seconds: 2, warmSeconds: 10, ...given, morePorts: [] }),
  growth: (given) => measureGrowth({ rounds: 7, seconds: 1, warmSeconds: 5, ...given }),
  'open-loop': (given) => measureOpenLoop({ rounds: 7, seconds: 2, warmSeconds: 5, ...given }),
  'idle-connections': (given) => measureIdleConnections({ rounds: 7, ...given }),
}

const { names, ...given } = readAsked()
const missed: Figure[] = []
for (const [name, measure] of Object.entries(benches)) {
  if (names.length > 0 && !names.includes(name)) continue
  const load = loadavg().map((each) => each.toFixed(1))
  console.log(`${name} (load average before: ${load.join(' ')})`)
  const { notes, canRun } = missingPrograms(name)
  for (const note of notes) console.log(`  ${note}`)
  if (!canRun) continue
  for (const figure of await measure(given)) {
    console.log(`  ${describeFigure(figure)}`)
    if (isMissed(figure)) missed.push(figure)
  }
}
if (missed.length > 0) {
  console.log(`missed:\n${missed.map((figure) => `  ${describeFigure(figure)}`).join('\n')}`)
}
process.exit(missed.length > 0 ? 1 : 0)

function readAsked(): Asked {
  const words = process.argv.slice(2)
  const all = Object.keys(benches)
  if (words.includes('--help')) {
    console.log(usage(all))
    process.exit(0)
  }
  try {
    return parseAsked(words, all)
  } catch (error) {
    console.error(`${error instanceof Error ? error.message : String(error)}\n${usage(all)}`)
    process.exit(2)
  }
}
