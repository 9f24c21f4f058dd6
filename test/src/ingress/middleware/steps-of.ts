import assert from 'node:assert/strict'
import type { JsonObject } from '#mesh/base/json.ts'
import type { Middleware } from '#model/edge/middleware.ts'
import { readDynamicFile } from '#model/edge/read/traefik/dynamic-file.ts'

/** Returns the steps of a middleware that is written as in the dynamic file. */
export function stepsOf(middleware: JsonObject): readonly Middleware[] {
  const { middlewares, errors } = readDynamicFile({ http: { middlewares: { middleware } } })
  const definition = middlewares[0]?.definition
  assert.ok(definition?.kind === 'steps', errors.join('; '))
  return definition.steps
}
