import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposableSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { diagnoseSwarmConflict } from '#meshd/config/choose-runtime.ts'
import { explainFault } from '#meshd/lifecycle/explain-fault.ts'

const conflict = (port: number): MeshError =>
  new MeshError({ code: 'transport/cannot-listen', port, reason: 'listen EADDRINUSE' })

test("a conflict on Swarm's ports is explained if the engine is in a Swarm", async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-'))
  const socket = join(dir.path, 'docker.sock')
  const explain = async (port: number) =>
    explainFault(await diagnoseSwarmConflict(conflict(port), socket))
  assert.doesNotMatch(await explain(2377), /Swarm/, 'there is no engine')

  let LocalNodeState = 'inactive'
  await using engine = createServer((_, res) =>
    res.end(JSON.stringify({ Swarm: { LocalNodeState } })),
  )
  await once(engine.listen(socket), 'listening')
  assert.doesNotMatch(await explain(2377), /Swarm/)
  LocalNodeState = 'active'
  assert.match(await explain(2377), /engine is in a Swarm[^]*try: .* --port 2378/)
  assert.match(await explain(7946), /engine is in a Swarm/)
  assert.doesNotMatch(await explain(5000), /Swarm/)
})
