import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  callFirewalld,
  findBinding,
  planZoneEntries,
  zoneEntryOf,
} from '#node/network/firewalld.ts'

const zone = (...interfaces: string[]) => ({ interfaces, sources: [] })
const one = 'mb-aaaaaaaaaaa1'
const two = 'mb-bbbbbbbbbbb2'

test('only a bridge without a zone is bound, under another name than the engine uses', () => {
  const zones = { public: zone('eth0'), dmz: zone(one) }
  assert.deepEqual(planZoneEntries(zones, [one, two]), { unbound: [two], stale: [] })
  const bound = { ...zones, trusted: zone(zoneEntryOf(two)) }
  assert.notEqual(zoneEntryOf(two), two)
  assert.deepEqual(planZoneEntries(bound, [one, two]), { unbound: [], stale: [] })
})

test("the package's zone covers all overlay bridges, unless a zone names one", () => {
  const zones = { 'meshd-bridges': zone('mb-+'), block: zone(two) }
  assert.deepEqual(planZoneEntries(zones, [one, 'br-0123456789ab']).unbound, ['br-0123456789ab'])
  assert.equal(findBinding(zones, two)?.zone, 'block')
})

test("only meshd's own entries are removed with their bridges", () => {
  const zones = { docker: zone(one, zoneEntryOf(two), 'br-+', 'mb-+', 'docker0') }
  assert.deepEqual(planZoneEntries(zones, []).stale, [{ zone: 'docker', entry: zoneEntryOf(two) }])
})

test('a call does not start a stopped firewalld', async () => {
  const failure = await callFirewalld(async (_program, args) => {
    assert.ok(args.includes('--auto-start=no'))
    return { output: '', error: 'busctl: no such name' }
  }, 'zone.getZones')
  assert.deepEqual(failure, { result: undefined, error: 'busctl: no such name' })
})
