// Reads the output of `npm run bench -- traffic` from standard input, and writes its chart and table
// into `bench/README.md`.
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { productRoot } from '#platform/runtime/paths.ts'
import { formatChart } from './report.ts'
import { trafficRows } from './traffic-rows.ts'

const path = join(productRoot, 'bench/README.md')
const betweenMarkers = /(?<=<!-- traffic results -->).*(?=<!-- end of traffic results -->)/s

const chart = formatChart(trafficRows, await text(process.stdin))
const page = readFileSync(path, 'utf8')
if (!betweenMarkers.test(page)) throw new Error(`${path} lacks the comments around the results`)

writeFileSync(path, page.replace(betweenMarkers, `\n\n${chart}\n\n`))
execFileSync('npx', ['oxfmt', '--write', path], { cwd: productRoot, stdio: 'inherit' })
