import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import type { ContainerInspectInfo } from 'dockerode'
import { DockerCalls } from '#node/containers/docker/calls.ts'
import { DockerAccess } from '#node/containers/docker/docker-access.ts'
import { DockerClient } from '#node/containers/docker/docker-client.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import type { ExecSpec } from '#wire/task-session/protocol.ts'

const info = { Id: 'a', State: { Pid: 1 }, Mounts: [], HostConfig: {} }
const spec = { Cmd: ['true'], Env: [], Terminal: null } as unknown as ExecSpec

const { signal } = new AbortController()
const exec = (access: DockerAccess) => access.exec(spec, signal)
const copy = (access: DockerAccess) => access.files.write('/data', Readable.from([]), signal)

/** Uses a container that is paused for two requests, and has stopped then. Returns the failure. */
async function failureInPause(
  use: (access: DockerAccess) => Promise<unknown>,
  pausedForBackup: Set<string>,
): Promise<string> {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'meshd-access-'))
  let requests = 0
  await using engine = createServer((req, res) => {
    const headers = { 'content-type': 'application/json', connection: 'close' }
    const respond = (status: number, body: object) =>
      void res.writeHead(status, headers).end(JSON.stringify(body))
    if (!req.url?.includes('/containers/')) return respond(200, { ApiVersion: '1.41' })

    const Paused = requests++ < 2
    // The pause ends while the last refusal is on its way.
    if (requests === 2) pausedForBackup.clear()
    if (req.url.includes('/json')) return respond(200, { State: { Paused } })
    return respond(409, { message: `Container a is ${Paused ? 'paused' : 'not running'}` })
  })
  const socketPath = join(folder.path, 'docker.sock')
  await once(engine.listen(socketPath), 'listening')

  const client = new DockerClient(socketPath)
  const calls = new DockerCalls(client.docker, clock)
  const deps = { client, calls, socketPath, clock, pausedForBackup }
  const access = new DockerAccess(info as unknown as ContainerInspectInfo, deps)
  return await use(access).then(() => 'it ran', String)
}

for (const [name, use] of Object.entries({ 'a command': exec, 'an upload': copy })) {
  test(`${name} waits for the end of a pause for a copy`, async () => {
    assert.match(await failureInPause(use, new Set(['a'])), /is not running/)
  })

  test(`${name} does not wait for an operator's pause`, async () => {
    assert.match(await failureInPause(use, new Set()), /is paused/)
  })
}
