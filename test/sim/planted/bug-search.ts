/** The child process of `plant.ts`. It runs a simulation and prints the result as JSON. */
import { ControlSearch, TrafficSearch } from '../control/control-search.ts'
import { HostileSearch } from '../hostile/simulation.ts'
import { RaftSearch } from '../raft/simulation.ts'
import { ReleaseSearch } from '../releases/simulation.ts'
import type { BugSearchResult } from './plant.ts'

const [failuresWanted = 1, cpuSeconds = 60] = process.argv.slice(2, 4).map(Number)
const Search =
  {
    control: ControlSearch,
    traffic: TrafficSearch,
    releases: ReleaseSearch,
    hostile: HostileSearch,
  }[process.argv[4] ?? ''] ?? RaftSearch
const search = new Search({ firstSeed: 1, failuresWanted, cpuSeconds })
await search.run()
const result: BugSearchResult = {
  failedSeeds: search.failed.map(({ seed }) => seed),
  rules: search.failed.map(({ violations }) => violations[0]?.rule ?? ''),
  failedAtCpuSeconds: search.failedAtCpuSeconds,
  cpuSeconds: search.cpuSeconds,
  seeds: search.seeds,
}
console.log(JSON.stringify(result))
process.exit(0)
