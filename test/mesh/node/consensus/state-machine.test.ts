import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Change } from '#mesh/catalog/types.ts'
import { StateMachine } from '#mesh/node/consensus/state-machine.ts'
import { encodeTransaction } from '#mesh/wire/transaction.ts'

/** About 1 MB in three transactions, whose times are out of order. */
function filledMachine(): StateMachine {
  const state = new StateMachine()
  for (const [at, atMs] of [30, 4, 200].entries()) {
    const changes = Array.from({ length: 300 }, (_, slot): Change => {
      const id = `t${slot}-${at}`
      const Spec = { text: 'é\n,'.repeat(200) }
      return { kind: 'create', object: { kind: 'task', id, claims: [id], body: { slot, Spec } } }
    })
    const data = encodeTransaction({ request: `r${at}`, atMs, changes })
    state.apply({ term: 1, index: at + 1, kind: 'normal', data })
  }
  return state
}

const countSpecs = ({ catalog }: StateMachine): number =>
  new Set(catalog.list('task').map(({ body }) => (body as { Spec: object }).Spec)).size

test('a large snapshot is restored in slices, and the state changes only at the end', async () => {
  const state = filledMachine()
  const data = await state.encode([])
  const restored = new StateMachine()
  const restoring = restored.restoreInSlices(data)
  await new Promise((resolve) => setImmediate(resolve))
  assert.equal(restored.catalog.index, 0)
  await restoring
  assert.deepEqual(restored.toDelta(), state.toDelta())
  assert.deepEqual(restored.catalog.holder('t7-1'), { kind: 'task', id: 't7-1' })
  assert.deepEqual(await restored.encode([]), data)
})

test('a snapshot is one JSON text, and one without line breaks is restored too', async () => {
  const state = filledMachine()
  const text = Buffer.from(await state.encode([])).toString()
  const parsed = JSON.parse(text) as { catalog: { objects: unknown } }
  assert.deepEqual(parsed.catalog.objects, state.catalog.all())
  const restored = new StateMachine()
  restored.restore(Buffer.from(JSON.stringify(parsed)))
  assert.deepEqual(restored.toDelta(), state.toDelta())
})

test('a snapshot with an invalid object is refused, and changes nothing', async () => {
  const text = Buffer.from(await filledMachine().encode([])).toString()
  const restored = new StateMachine()
  const damaged = Buffer.from(text.replace('"id":"t7-2"', '"id":7'))
  await assert.rejects(restored.restoreInSlices(damaged), (error: { fault: { code: string } }) => {
    return error.fault.code === 'raft/unknown-snapshot'
  })
  assert.equal(restored.catalog.index, 0)
})

test('objects of one transaction or snapshot share their equal fields', async () => {
  const state = filledMachine()
  assert.equal(countSpecs(state), 3)
  const restored = new StateMachine()
  restored.restore(await state.encode([]))
  assert.equal(countSpecs(restored), 1)
})
