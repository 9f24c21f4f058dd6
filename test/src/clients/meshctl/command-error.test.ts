// How the API's errors reach the user.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClientError } from '#clients/api-client/client-error.ts'
import { formatError, toCommandError } from '#clients/meshctl/session/command-error.ts'
import type { FaultCode } from '#mesh/base/mesh-error.ts'

function formatNotFound(code: FaultCode, what: string): string {
  const parts = { code, what }
  return formatError(toCommandError(new ClientError({ kind: 'refused', status: 404, ...parts })))
}

test("an unknown endpoint points to the daemon's version, and a missing object does not", () => {
  assert.match(
    formatNotFound('api/unknown-endpoint', 'page not found: /mesh/access'),
    /older than meshctl/,
  )
  assert.equal(
    formatNotFound('api/not-found', 'service web not found'),
    'error: service web not found\n',
  )
})
