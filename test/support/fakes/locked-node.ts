import assert from 'node:assert/strict'
import type { InactiveNode } from '#api/inactive-api.ts'
import { productVersion } from '#platform/runtime/paths.ts'

const unexpected = (): never => assert.fail('a locked node must not run this command')

/** A manager that stays locked, whatever `unlock` returns. */
export const lockedNode = (unlock: (key: string) => boolean): InactiveNode => ({
  name: 'n1',
  version: productVersion,
  runtime: 'process',
  state: () => 'locked',
  unlock: (key) => Promise.resolve(unlock(key)),
  init: unexpected,
  join: unexpected,
  leave: unexpected,
  diagnose: () => Promise.reject(new Error('locked')),
  audit: { record: (_actor, _req, _res, handle) => handle() },
})
