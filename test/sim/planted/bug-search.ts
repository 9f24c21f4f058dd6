/** The child process of `plant.ts`. It runs the Raft simulation and prints the result as JSON. */
import { RaftSearch } from '../raft/simulation.ts'
import type { BugSearchResult } from './plant.ts'

const [failuresWanted = 1, cpuSeconds = 60] = process.argv.slice(2).map(Number)
const search = new RaftSearch({ firstSeed: 1, failuresWanted, cpuSeconds })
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
