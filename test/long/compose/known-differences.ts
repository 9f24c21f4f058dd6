// The differences between Compose and meshd that remain.
import assert from 'node:assert/strict'
import type { Observations } from './project-runner.ts'

/** By observation: the first cell of its row in the reference, Compose's result, and meshd's. */
type KnownDifferences = Readonly<
  Record<string, readonly [row: string, compose: string, meshd: string]>
>

/** Asserts that Compose's and meshd's observations differ in exactly the known ways. */
export function assertDifferences(
  [compose = {}, meshd = {}]: readonly Observations[],
  known: KnownDifferences,
): void {
  const names = Object.keys({ ...compose, ...meshd }).filter((it) => compose[it] !== meshd[it])
  const found = names.map((name) => [name, [compose[name] ?? '', meshd[name] ?? '']])
  const expected = Object.entries(known).map(([name, [, ...sides]]) => [name, sides])
  assert.deepEqual(Object.fromEntries(found), Object.fromEntries(expected))
}

const unchanged = 'An unchanged service has completed'
const job = 'An awaited job runs'
const ended = 'An unchanged service has failed for good'
const noPolicy = 'A service without `restart` crashes'
const reboot = 'The machine reboots'
const start = 'A stopped project starts'

export const deployDifferences: KnownDifferences = {
  'unchanged deploy: app': [unchanged, 'migrate 001', ''],
  'unchanged deploy: seed': [unchanged, 'seed run', ''],
  'changed deploy: seed': [unchanged, 'seed run', ''],
  'changed deploy: worker': [job, '', 'worker USR1, worker exit, worker start'],
}

export const lifeDifferences: KnownDifferences = {
  'changed deploy: never': [job, '', 'never TERM, never exit, never start'],
  'changed deploy: twice': [job, '', 'twice TERM, twice exit, twice start'],
  'start: app': [start, 'db start, migrate 001 002, app start', 'db start, app start'],
  'second start: app': [start, 'db start, migrate 001 002, app start', 'db start, app start'],
  'deploy after the start: app': [
    job,
    'migrate 001 002',
    'app TERM, db saved, app exit, migrate 001 002, app start',
  ],
  'deploy after the start: worker': [job, '', 'worker USR1, worker exit, worker start'],
  'deploy after the start: never': [job, '', 'never TERM, never exit, never start'],
  'deploy after the start: twice': [job, '', 'twice TERM, twice exit, twice start'],
  'deploy after the start: seed': [unchanged, 'seed run', ''],
  'deploy after the crash: app': [unchanged, 'migrate 001 002', ''],
  'crash: worker': [noPolicy, 'worker crash', 'worker crash, worker start'],
  'deploy after the crash: worker': [noPolicy, 'worker start', ''],
  'deploy after the crash: seed': [unchanged, 'seed run', ''],
  'deploy after the crash: never': [ended, 'never start', ''],
  'deploy after the crash: twice': [ended, 'twice start', ''],
  'deploy after the crash: result': [ended, 'success', 'failure'],
  'second stop: never': [ended, 'never TERM, never exit', ''],
  'second stop: twice': [ended, 'twice TERM, twice exit', ''],
  'reboot: last write': [reboot, 'lost', 'saved'],
  'reboot: twice': [reboot, 'twice TERM, twice exit', 'twice TERM, twice exit, twice start'],
  'reboot: worker': [reboot, 'worker USR1, worker exit', 'worker USR1, worker exit, worker start'],
  'removal: twice': [reboot, '', 'twice TERM, twice exit'],
  'removal: worker': [reboot, '', 'worker USR1, worker exit'],
}

export const keyDifferences: KnownDifferences = {
  'default variables': [
    'The environment',
    'HOME HOSTNAME PATH',
    'HOME HOSTNAME MESH_NODE MESH_SERVICE MESH_SLOT MESH_TASK PATH',
  ],
  'variable that is a template': [
    'A variable has `{{.Task.Slot}}` or the like',
    '{{.Task.Slot}}',
    '1',
  ],
  'default log': ['No `logging`', '{json-file map[]}', '{json-file map[max-file:5 max-size:20m]}'],
  'name of a container': ['A name such as `shop-web-1`', 'ok', 'no'],
  'addresses of a scaled service': ['The name of a scaled service', '2', '1'],
  'name server': ['The first name server', '1', '0'],
  stop_grace_period: ['`stop_grace_period: 1500ms`', '1', '2'],
  'mode of a secret from a file': ['A secret from a file that all may read', '0:0 644', '0:0 444'],
  'secret with an owner': [
    'A secret with `uid`, but no `gid`',
    '1000:1001 400 inline',
    '1000:0 400 inline',
  ],
  mem_reservation: ['`mem_reservation`', '33554432', '0'],
}
