// Handlers for `/mesh/node-presets`: the labels that a node gets when it joins.
import * as z from 'zod'
import { nodePresetKind, presetLabelsOf } from '#model/cluster/node-preset.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import { decode, decodeBody } from '../server/decode.ts'
import { sendJson } from '../server/request-context.ts'

const maxPresets = 5000

const presetSchema = z.strictObject({
  Labels: z
    .record(z.string().min(1), z.string())
    .refine((labels) => JSON.stringify(labels).length <= 64 * 1024, 'must not exceed 64 KB'),
})

/** `GET /mesh/node-presets`: the labels by host name. */
export const listNodePresets: ApiHandler<'GET /mesh/node-presets'> = async (context, request) => {
  const { catalog } = await context.linearizableView()
  const entries = catalog
    .list(nodePresetKind)
    .map(({ id }) => [id, presetLabelsOf(catalog, id) ?? {}] as const)
  sendJson(request, 200, Object.fromEntries(entries))
}

/** `POST /mesh/node-presets/{hostname}`: replaces the labels. It does not affect a current member. */
export const putNodePreset: ApiHandler<'POST /mesh/node-presets/{}'> = async (context, request) => {
  context.requireManager()
  const id = decode(z.string().max(200), request.reference, 'host name').toLowerCase()
  const body = await decodeBody(request, presetSchema, 'node preset')
  const { catalog } = await context.linearizableView()
  const object = { kind: nodePresetKind, id, claims: [], body }
  const isNew = catalog.get(nodePresetKind, id) === undefined
  if (isNew && catalog.list(nodePresetKind).length >= maxPresets) {
    throw conflict(`labels can be prepared for at most ${maxPresets} nodes`)
  }
  await context.write([
    isNew ? { kind: 'create', object } : { kind: 'update', object, ifVersion: null },
  ])
  sendJson(request, 200, {})
}
