// Keeps a browser on one version during a canary, because a page of one version may need scripts that
// the other lacks. It applies to routes and to HTTP ports alike.
import { hash } from 'node:crypto'
import { previewName, type TrafficSplit } from '#wire/tables/route-table.ts'
import { ascii } from '../http/message/char-classes.ts'
import { EdgeResponse, setCookieName } from '../http/message/edge-response.ts'
import type { RequestHead, ResponseHead } from '../http/message/message.ts'
import { previewBucket } from '../upstream/load-balancer.ts'
import { valueOf } from './field-value.ts'

const bucketCookie = 'mesh-canary'
const bucketPattern = new RegExp(`(?:^|;)\\s*${bucketCookie}=(\\d{1,2})\\s*(?:;|$)`)
const previewPattern = new RegExp(`(?:^|;)\\s*${previewName}=(\\w+)`)
const pageType = /\b(?:text\/html|application\/xhtml\+xml)\b/i

const cookieName = ascii('cookie')
const previewHeaderName = ascii(previewName)
const acceptName = ascii('accept')
const contentTypeName = ascii('content-type')
/**
 * Scratch space for the response that gets the cookie. One serves the thread, because a response
 * head is encoded before the next arrives.
 */
const response = new EdgeResponse()

/** Returns the bucket that a request asks for by a preview token or by its cookie, or null. */
export function requestedBucket(head: RequestHead, { previews }: TrafficSplit): number | null {
  const cookies = valueOf(head, cookieName)
  if (previews.length > 0) {
    const token = valueOf(head, previewHeaderName) || previewPattern.exec(cookies)?.[1]
    if (token && previews.includes(hash('sha256', token))) return previewBucket
  }
  const digits = bucketPattern.exec(cookies)?.[1]
  return digits === undefined ? null : Number(digits)
}

/** Whether a request asks for HTML by name, as a browser does only when it loads a page. */
export const isPageRequest = (head: RequestHead): boolean =>
  pageType.test(valueOf(head, acceptName))

/**
 * Adds the cookie with the canary bucket to a response that is an HTML page. Other responses get
 * none, so that the errors of a single program hit both versions. The result is valid until the
 * next call.
 *
 * @param wantsPage - The result of `isPageRequest`. It decides if the response has no type. A 304 need
 *   not have the type of the cached page (RFC 9110 §15.4.5).
 */
export function withBucketCookie(
  head: ResponseHead,
  bucket: number,
  wantsPage: boolean,
): ResponseHead {
  const type = valueOf(head, contentTypeName)
  const isPage = pageType.test(type) || (wantsPage && (type === '' || head.status === 304))
  if (bucket === previewBucket || !isPage) return head
  response.load(head)
  const cookie = `${bucketCookie}=${bucket}; Path=/; HttpOnly; SameSite=Lax`
  response.fields.add(setCookieName, ascii(cookie))
  return response
}
