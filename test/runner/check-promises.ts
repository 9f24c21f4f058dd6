// Checks the promises of a tier that ran in shards: `check-promises.ts ci|long FILE…`.
// Each file is from `test/run.ts --record-passed FILE`.
import { readFileSync } from 'node:fs'
import { findUntestedPromises, longPromises, promises } from './promises.ts'

const [tier, ...files] = process.argv.slice(2)
const passed = files.flatMap((file) => JSON.parse(readFileSync(file, 'utf8')) as string[])
const untested = findUntestedPromises(passed, tier === 'long' ? longPromises : promises)

for (const line of untested) console.error(`failed: ${line}`)
process.exitCode = untested.length === 0 ? 0 : 1
