// Handlers for `/mesh/notifications`. A URL arrives only in the body of a request, and no log, response or
// error repeats it. Only the response that creates a receiver has its signing key.
import { X509Certificate } from 'node:crypto'
import * as z from 'zod'
import { generateId } from '#mesh/base/ids.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { sampleEvent } from '#manager/alerts/message.ts'
import { generateSigningKey, sendMessage } from '#manager/notify/send.ts'
import { deleteChange, nameClaim, toJson } from '#model/catalog-object.ts'
import { nodeById } from '#model/node.ts'
import { alertStateOf, alertStateWriter } from '#model/notify/alert.ts'
import { withOutcome } from '#model/notify/delivery.ts'
import { messageFormats, receiverKind, receiverNamePattern } from '#model/notify/receiver.ts'
import { receiverByName, receiversOf } from '#model/notify/receiver.ts'
import type { NotifyReceiver } from '#model/notify/receiver.ts'
import { reportAlerts, reportReceivers } from '#model/notify/report.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { ApiError, conflict, notFound, toErrorBody } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { createOrUpdate } from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'
import { formatOf, parseReceiverUrl, publicAddressOf, warningsOf } from './receiver-url.ts'

const maxReceivers = 16

const isCertificate = (pem: string): boolean => orNull(() => new X509Certificate(pem)) !== null

const requestSchema = z.strictObject({
  Url: z.string().max(4096),
  Name: z.string().regex(receiverNamePattern, 'must be 1 to 64 letters, digits or ._-').optional(),
  Format: z.enum(messageFormats).optional(),
  CaPem: z.string().max(65_536).refine(isCertificate, 'must be a PEM certificate').optional(),
})

export const listNotifications: ApiHandler<'GET /mesh/notifications'> = async (
  context,
  request,
) => {
  const { catalog } = await context.requestedView(request)
  sendJson(request, 200, {
    Receivers: reportReceivers(catalog, context.deps.node.clusterId),
    Alerts: reportAlerts(catalog),
  })
}

/**
 * `POST /mesh/notifications/receivers`: adds a receiver. It sends nothing, so the receiver need not
 * run yet. With the URL of an existing receiver and another CA, it changes only that receiver's CA.
 */
export const addReceiver: ApiHandler<'POST /mesh/notifications/receivers'> = async (
  context,
  request,
) => {
  context.requireManager()
  const wanted = await decodeBody(request, requestSchema, 'receiver')
  const url = parseReceiverUrl(wanted.Url)
  const { catalog } = await context.linearizableView()
  const Format = formatOf(url, wanted.Format)

  const renewed = withOtherCa(catalog, { ...wanted, Url: url.href })
  if (renewed !== null) {
    const { Name, Address } = renewed
    await context.write([createOrUpdate(catalog, objectOf(renewed))])
    const result = { Name, Format: renewed.Format, Address, SigningKey: undefined, Warnings: [] }
    return sendJson(request, 200, { ...result, HasExisted: true })
  }

  const { Name = freeName(catalog, Format), CaPem } = wanted
  const receiver: NotifyReceiver = {
    ID: generateId(context.deps.random),
    Name,
    Format,
    Url: url.href,
    Address: publicAddressOf(url),
    ...(Format === 'json' && { SigningKey: generateSigningKey() }),
    ...(CaPem !== undefined && { CaPem }),
    ClusterID: context.deps.node.clusterId,
  }

  requireNew(catalog, receiver)
  const { Address, SigningKey } = receiver
  await context.write([{ kind: 'create', object: objectOf(receiver) }])
  const Warnings = warningsOf(url, CaPem !== undefined)
  sendJson(request, 201, { Name, Format, Address, SigningKey, Warnings })
}

const objectOf = (receiver: NotifyReceiver) => ({
  kind: receiverKind,
  id: receiver.ID,
  claims: [nameClaim(receiverKind, receiver.Name)],
  body: toJson(receiver),
})

/**
 * If a request differs from an existing receiver only in its CA, returns that receiver with the new
 * CA. Otherwise it returns null.
 */
function withOtherCa(
  catalog: CatalogReader,
  { Url, Name, Format, CaPem }: z.infer<typeof requestSchema>,
): NotifyReceiver | null {
  if (CaPem === undefined) return null
  const existing = receiversOf(catalog).find(
    (it) =>
      it.Url === Url &&
      it.CaPem !== CaPem &&
      it.Format === (Format ?? it.Format) &&
      it.Name === (Name ?? it.Name),
  )
  return existing === undefined ? null : { ...existing, CaPem }
}

function freeName(catalog: CatalogReader, stem: string): string {
  let name = stem
  for (let number = 2; receiverByName(catalog, name); number++) name = `${stem}-${number}`
  return name
}

function requireNew(catalog: CatalogReader, { Name, Url, Format }: NotifyReceiver): void {
  const receivers = receiversOf(catalog)
  const twice = receivers.find((other) => other.Url === Url && other.Format === Format)
  const existing = twice ?? receiverByName(catalog, Name)
  if (existing !== undefined) {
    const what = `receiver ${existing.Name} already ${twice ? 'has this URL' : 'exists'}`
    throw conflict(what, undefined, `to replace it, run \`meshctl notify rm ${existing.Name}\``)
  }
  if (receivers.length >= maxReceivers) {
    throw conflict(`a cluster can have at most ${maxReceivers} receivers`)
  }
}

function findReceiver(catalog: CatalogReader, name: string): NotifyReceiver {
  const receiver = receiverByName(catalog, name)
  if (receiver === undefined) throw notFound('receiver', name)
  return receiver
}

export const removeReceiver: ApiHandler<'DELETE /mesh/notifications/receivers/{}'> = async (
  context,
  request,
) => {
  const { ID: id } = findReceiver((await context.linearizableView()).catalog, request.reference)
  await context.write([deleteChange(receiverKind, id, null)])
  request.res.writeHead(204).end()
}

/**
 * `POST /mesh/notifications/receivers/{name}/test`: sends a sample, and records the result. A success
 * ends the back-off of the events that are pending.
 *
 * @throws ApiError 502 if the receiver does not accept it.
 */
export const testReceiver: ApiHandler<'POST /mesh/notifications/receivers/{}/test'> = async (
  context,
  request,
) => {
  context.requireManager()
  if (context.forwardToLeader(request)) return

  const { node, clock, random } = context.deps
  const { catalog } = context.localView()
  const receiver = findReceiver(catalog, request.reference)
  const sender = nodeById(catalog, node.self)?.name ?? node.self
  const events = [sampleEvent(generateId(random), receiver.Name, clock.nowMs())]
  const error = await sendMessage(receiver, { cluster: node.clusterId, sender, events }, { clock })

  const outcome = { receiver: receiver.ID, seq: null, error, atMs: clock.nowMs() }
  if (node.leader().leader !== null) {
    await retryOnContention(context, ({ catalog: now }) =>
      context.write([alertStateWriter(now)(withOutcome(alertStateOf(now), outcome))]),
    ).catch((failure: unknown) => {
      // The result of the sample matters more than its record.
      if (toErrorBody(failure) === null) throw failure
    })
  }

  if (error === null) return void request.res.writeHead(204).end()
  throw new ApiError({
    status: 502,
    code: 'api/receiver-failed',
    what: `receiver ${receiver.Name} did not accept the sample`,
    why: error,
    hint: `check the URL and the type (${receiver.Format}), and that ${sender} reaches ${receiver.Address}`,
  })
}
