// Outgoing HTTP requests as promises.
import {
  request as httpRequest,
  type ClientRequest,
  type IncomingMessage,
  type OutgoingHttpHeaders,
} from 'node:http'
import { request as httpsRequest, type RequestOptions } from 'node:https'
import { productVersion } from './paths.ts'

/** Ends a request, and resolves with the head of its response. It rejects with the request's error. */
export const responseTo = (request: ClientRequest, body?: string): Promise<IncomingMessage> =>
  new Promise((resolve, reject) => request.once('response', resolve).on('error', reject).end(body))

/**
 * Sends a request to an `http:` or `https:` URL, and follows no redirect. Node turns the user and password
 * of the URL into Basic authentication.
 */
export function requestUrl(
  url: string,
  options: Omit<RequestOptions, 'headers'> & { readonly headers: OutgoingHttpHeaders },
  body?: string,
): Promise<IncomingMessage> {
  const request = url.startsWith('http:') ? httpRequest : httpsRequest
  const headers = { 'user-agent': `meshd/${productVersion}`, ...options.headers }
  return responseTo(request(url, { ...options, headers }), body)
}
