import { ascii } from './char-classes.ts'
import { EditableFields, FieldName } from './editable-fields.ts'
import type { DirectResponse } from './local-reply.ts'
import type { Framing, ResponseHead } from './message.ts'

/** The field with which the edge adds a cookie to a response. */
export const setCookieName = new FieldName('Set-Cookie')

/** How to compress a response's body. */
export interface Compression {
  readonly encoding: 'gzip' | 'br' | 'zstd'
  /** Set for a static file whose output may be cached. The name includes the route; the length is in bytes. */
  readonly file: { readonly name: string; readonly length: number } | null
}

/** A copy of a response head that middlewares change. It is reused for each response. */
export class EdgeResponse implements ResponseHead {
  readonly fields = new EditableFields()
  framing: Framing = 'none'
  status = 0
  readonly reasonFrom = 0
  reasonTo = 0
  upgrade = ''
  /** How the body must be compressed, because a middleware has declared a coding. Otherwise null. */
  compression: Compression | null = null

  load(head: ResponseHead): void {
    const { fields } = this
    this.#begin(head.status, head.framing, head.upgrade)
    fields.write(head.fields.bytes, head.reasonFrom, head.reasonTo)
    this.reasonTo = fields.length
    fields.copyFrom(head.fields)
    for (let index = 0; index < fields.fieldCount; index++) {
      if (head.isHopByHop(index)) fields.removeAt(index)
    }
  }

  /** Loads the head of a response that the proxy has generated. Its body cannot be changed. */
  loadDirect({ status, fields = [] }: DirectResponse): void {
    this.#begin(status, 'none', '')
    for (const [name, value] of fields) this.fields.add(new FieldName(name), ascii(value))
  }

  isHopByHop(index: number): boolean {
    return this.fields.isRemoved(index)
  }

  #begin(status: number, framing: Framing, upgrade: string): void {
    this.fields.clear()
    this.status = status
    this.framing = framing
    this.upgrade = upgrade
    this.reasonTo = 0
    this.compression = null
  }
}
