import type { BodyReader } from './body-reader.ts'
import { closeField } from '../local-reply.ts'
import type { RequestHead } from './request-parser.ts'
import type { ResponseHead } from './response-parser.ts'
import type { ClientSide } from './response-encoder.ts'

/** Whether a client's connection outlives the present answer, by all that was said so far. */
export class Persistence implements ClientSide {
  knowsChunks = true
  staysOpen = true
  keepAlive: Uint8Array = closeField
  #expectsContinue = false

  /** Anew with each request. */
  asked({ minor, wantsKeepAlive, expectsContinue }: RequestHead): void {
    this.knowsChunks = minor === 1
    this.staysOpen = wantsKeepAlive
    this.#expectsContinue = expectsContinue
  }

  /** An answer begins, and this is how far the request's body has come. */
  answered({ framing }: ResponseHead, { dataBytes, isDone }: BodyReader): void {
    const endsByClose = framing === 'until-close' || (framing === 'chunked' && !this.knowsChunks)
    // A client that was told the end before it was told to go on may send its body, or not.
    const isInDoubt = this.#expectsContinue && dataBytes === 0 && !isDone
    if (endsByClose || isInDoubt) this.staysOpen = false
  }
}
