import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { silentLog } from '#mesh/base/log.ts'
import { virtualIpsOf } from '#node/network/overlay-rules.ts'
import { StaleFlows } from '#node/network/stale-flows.ts'
import type { EndpointState } from '#wire/tables/network-table.ts'
import { endpoint, network, peer } from './test-network.ts'

test('a silent backend keeps its established TCP flows until it is down', async () => {
  const commands: string[] = []
  const flows = new StaleFlows((_program, args) => {
    commands.push(args.join(' '))
    return Promise.resolve({ output: '', error: null })
  }, silentLog)
  const deletedAt = async (state: EndpointState): Promise<string[]> => {
    flows.update(virtualIpsOf([network({ endpoints: [endpoint(3, state, peer)] })]))
    await setImmediate()
    return commands.splice(0)
  }
  const all = '-D --orig-dst 10.0.1.2 --reply-src 10.0.1.3'
  assert.deepEqual(await deletedAt('ready'), [])
  assert.deepEqual(await deletedAt('silent'), [`${all} -p udp`, `${all} -p tcp --state SYN_SENT`])
  assert.deepEqual(await deletedAt('silent'), [])
  assert.deepEqual(await deletedAt('down'), [all])
})

test('the flows to an unreachable backend move only if another can take them', async () => {
  const commands: string[] = []
  const flows = new StaleFlows((_program, args) => {
    commands.push(args.slice(4).join(' '))
    return Promise.resolve({ output: '', error: null })
  }, silentLog)
  const cutOff = { ...endpoint(3, 'ready', peer), isUnreachable: true }
  flows.update(virtualIpsOf([network({ endpoints: [cutOff] })]))
  await setImmediate()
  assert.equal(commands.length, 0)
  flows.update(virtualIpsOf([network({ endpoints: [cutOff, endpoint(4, 'ready')] })]))
  await setImmediate()
  assert.deepEqual(commands, ['10.0.1.3 -p udp', '10.0.1.3 -p tcp --state SYN_SENT'])
})
