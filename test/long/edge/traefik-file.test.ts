// Gives the dynamic file of `dynamic-file-cases.ts` to Traefik 3, and runs the cases that
// `test/src/ingress/router/dynamic-file.test.ts` runs against meshd. It also compares default timeouts.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  begin,
  dynamicFile,
  fileCases,
  freeEntryPorts,
  startFileEdge,
  waitUntilServed,
} from '#test/src/ingress/router/dynamic-file-cases.ts'
import { condaProgram } from '#test/support/conda-program.ts'

const dir = await mkdtemp(join(tmpdir(), 'traefik-file-'))
await writeFile(join(dir, 'dynamic.yml'), JSON.stringify(dynamicFile))
const meshd = await startFileEdge()
const traefik = await freeEntryPorts()
const child = spawn(
  await condaProgram('traefik'),
  [
    ...Object.entries(traefik).map(
      ([name, port]) =>
        `--entryPoints.${name}.address=127.0.0.1:${port}${name === 'log' ? '/udp' : ''}`,
    ),
    `--providers.file.filename=${join(dir, 'dynamic.yml')}`,
    '--ping.entryPoint=web',
    '--global.checkNewVersion=false',
  ],
  { stdio: 'ignore' },
)
after(async () => {
  child.kill('SIGKILL')
  await rm(dir, { recursive: true })
})
await waitUntilServed(traefik)

for (const [name, run] of Object.entries(fileCases)) test(`Traefik: ${name}`, () => run(traefik))

test('both complete a download that pauses for longer than a published port allows', async () => {
  const size = 32 * 1024 * 1024
  const responses = await Promise.all(
    [traefik, meshd].map((proxy) => begin(proxy, 'a', `/size/${size}`)),
  )
  await sleep(32_000)
  const bodies = await Promise.all(responses.map((response) => buffer(response)))
  assert.deepEqual(
    bodies.map(({ length }) => length),
    [size, size],
  )
})
