import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { EdgeRoutes } from '#model/edge/route-model.ts'
import { findTakenAddress } from '#node/doctor/taken-address.ts'
import type { ListenerConfig } from '#wire/tables/route-table.ts'

/** Judges a node that advertises 127.0.0.1. The entry point `rest` takes any public address of this machine. */
function takenBy(
  listen: string[],
  siteEntryPoint = 'websecure',
  rest = ['0.0.0.0/0', '::/0'],
  privateNames: string[] = [],
) {
  const privateEntryPoints = [
    { name: 'lan', listen },
    { name: 'rest', listen: rest },
  ]
  const listener = { entryPoint: 'websecure', privateEntryPoints, options: { listen: [] } }
  const edge = {
    http: [{ entryPoints: [siteEntryPoint] }],
    tcp: [],
    entryPoints: privateNames.map((name) => ({ name, privacy: { listen } })),
  }
  return findTakenAddress(
    listener as unknown as ListenerConfig,
    edge as unknown as EdgeRoutes,
    '127.0.0.1',
  )
}

test('the first entry point with the advertised address takes it from the public sites', () => {
  for (const item of ['lo', '127.0.0.0/8', '127.0.0.1']) {
    assert.deepEqual(takenBy([item]), { address: '127.0.0.1', by: 'lan', from: 'websecure' })
  }
  assert.equal(takenBy(['absent0'])?.by, 'rest')
  assert.equal(takenBy(['absent0'], 'websecure', ['::/0']), undefined)
  assert.equal(takenBy(['lo'], 'lan'), undefined)
})

test('a private entry point takes no address, because it serves the public sites too', () => {
  assert.equal(takenBy(['lo'], 'websecure', ['::/0'], ['lan']), undefined)
})
