/**
 * Simulates clusters over consecutive seeds, until the time is up or an invariant is violated:
 *
 *     bin/node test/sim/run.ts [--control | --traffic | --releases] [--seed 1] [--minutes 1] [--until-failures 1] [--only]
 *
 * By default it simulates Raft. With `--control` it simulates the leader, agents and engines,
 * with `--traffic` the same with canaries, sleep and autoscaling, and with `--releases` the same with stacks.
 * `--minutes` is CPU time. `--only` runs a single seed, which reproduces a failure exactly. The
 * exit code is 0 if all seeds passed.
 */
import { parseArgs } from 'node:util'
import { ControlSearch, TrafficSearch } from './control/control-search.ts'
import { RaftSearch } from './raft/simulation.ts'
import { ReleaseSearch } from './releases/simulation.ts'
import type { Violation } from './seed-search.ts'

const { values } = parseArgs({
  options: {
    seed: { type: 'string', default: '1' },
    minutes: { type: 'string', default: '1' },
    'until-failures': { type: 'string', default: '1' },
    only: { type: 'boolean', default: false },
    control: { type: 'boolean', default: false },
    traffic: { type: 'boolean', default: false },
    releases: { type: 'boolean', default: false },
  },
})

const firstSeed = Number(values.seed)
const cpuSeconds = values.only ? 0 : Number(values.minutes) * 60
const failuresWanted = Number(values['until-failures'])

const inSeconds = (ms: number): string => `${Math.round(ms / 1000)} s`

function print(summary: string, violations: readonly Violation[]): void {
  console.log(summary)
  for (const { rule, detail, atMs } of violations) {
    console.log(`  VIOLATED ${rule} after ${atMs} ms: ${detail}`)
  }
}

const createRaftSearch = (): RaftSearch =>
  new RaftSearch({
    firstSeed,
    cpuSeconds,
    failuresWanted,
    onSeed: ({ seed, trace, violations, elections, appliedEntries: agreed, simulatedMs }) => {
      const summary = `${inSeconds(simulatedMs)}, ${elections} elections, ${agreed} entries`
      print(`seed ${seed}: ${summary}, trace ${trace}`, violations)
    },
  })

const createControlSearch = (): ControlSearch =>
  new (values.traffic ? TrafficSearch : ControlSearch)({
    firstSeed,
    cpuSeconds,
    failuresWanted,
    onSeed: ({ seed, trace, violations, passes, starts, simulatedMs, convergedMs }) => {
      const convergence =
        convergedMs === null ? 'not converged' : `converged after ${inSeconds(convergedMs)}`
      const summary = `${inSeconds(simulatedMs)}, ${passes} passes, ${starts} containers, ${convergence}`
      print(`seed ${seed}: ${summary}, trace ${trace}`, violations)
    },
  })

const createReleaseSearch = (): ReleaseSearch =>
  new ReleaseSearch({
    firstSeed,
    cpuSeconds,
    failuresWanted,
    onSeed: ({ seed, trace, violations, ends, simulatedMs }) => {
      const summary = `${inSeconds(simulatedMs)}, ${ends.total} releases`
      print(`seed ${seed}: ${summary}, trace ${trace}`, violations)
    },
  })

const createOtherSearch = values.control || values.traffic ? createControlSearch : createRaftSearch
const search = values.releases ? createReleaseSearch() : createOtherSearch()
await search.run()
console.log(search.describe())
process.exit(search.failed.length > 0 ? 1 : 0)
