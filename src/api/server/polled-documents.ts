import type { ServerResponse } from 'node:http'
import QuickLRU from 'quick-lru'
import { generateId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import {
  diffDocuments,
  type DocumentDelta,
  type PolledDocument,
} from '#model/responses/document-delta.ts'
import { writeJson } from './request-context.ts'

/** A dashboard needs two documents, and each takes up to 1 MB at 500 sites. The cache holds up to twice as many. */
const maxDocuments = 4

/** Keeps the last document of each polling client, to send the next document as a `DocumentDelta`. */
export class PolledDocuments {
  readonly #random: Random
  readonly #byToken = new QuickLRU<string, PolledDocument>({ maxSize: maxDocuments })

  constructor(random: Random) {
    this.#random = random
  }

  /** Responds with the changes since the token `since`. An unknown or used token gets the whole document. */
  send(request: { res: ServerResponse }, since: string, document: PolledDocument): void {
    const before = this.#byToken.peek(since) ?? {}
    this.#byToken.delete(since)
    const Token = generateId(this.#random)
    this.#byToken.set(Token, document)
    writeJson<DocumentDelta>(request, 200, { Token, ...diffDocuments(before, document) })
  }
}
