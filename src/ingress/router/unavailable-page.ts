// The page that a visitor's browser gets in place of the plain text of the edge's own 503 and 504.
import { STATUS_CODES } from 'node:http'
import { latin1 } from '../http/message/char-classes.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import type { RequestHead, TextFields } from '../http/message/message.ts'
import { isPageRequest } from './canary-cookie.ts'

const reloadSeconds = 30

/**
 * Returns a reply of the proxy as a small HTML page, if it is a 503 or 504 for a `GET` that accepts
 * HTML. Any other reply is returned as it is. The page names no internals but the request's id.
 */
export function asPageFor(
  request: RequestHead,
  reply: DirectResponse,
  requestId: string,
): DirectResponse {
  const { status, fields = [] } = reply
  if ((status !== 503 && status !== 504) || reply.body !== undefined) return reply
  const method = latin1(request.fields.bytes, request.methodFrom, request.methodTo)
  if (method !== 'GET' || !isPageRequest(request)) return reply

  // Reloading helps while a service is stopped or restarts. It would add to an overload.
  const reloads = 'kind' in reply && reply.kind === 'no-task'
  const advice = reloads
    ? `This page reloads every ${reloadSeconds} seconds.`
    : 'Please try again in a moment.'
  const body = [
    '<!doctype html>',
    '<html lang="en">',
    '<meta charset="utf-8">',
    '<meta name="viewport" content="width=device-width">',
    '<meta name="color-scheme" content="light dark">',
    ...(reloads ? [`<meta http-equiv="refresh" content="${reloadSeconds}">`] : []),
    `<title>${status} ${STATUS_CODES[status]}</title>`,
    '<body style="font-family: sans-serif; max-width: 36em; margin: 4em auto; padding: 0 1em">',
    '<h1>This site is not available right now</h1>',
    `<p>${advice}</p>`,
    `<p><small>Error ${status}, request ${requestId}</small></p>`,
    '',
  ].join('\n')

  const pageFields: TextFields = [
    ['Content-Type', 'text/html; charset=utf-8'],
    ['Cache-Control', 'no-store'],
    ['X-Request-Id', requestId],
  ]
  return { ...reply, fields: [...pageFields, ...fields], body }
}
