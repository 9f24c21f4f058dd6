import {
  ascii,
  comma,
  foldedByte,
  isBlank,
  isTokenByte,
  skipWhile,
} from '../message/char-classes.ts'
import { field } from '../message/known-headers.ts'
import { clearList } from '../message/message.ts'
import type { HeadParser } from './head-parser.ts'

const closeToken = ascii('close')
const keepAliveToken = ascii('keep-alive')
const upgradeToken = ascii('upgrade')
/**
 * The most field names that `Connection` may list. Bounded, because each is compared with every
 * field of the head.
 */
const maxListedNames = 256

/**
 * The options in the `Connection` fields of one head (RFC 9110 §7.6.1). It is reused for each head.
 */
export class ConnectionOptions {
  hasClose = false
  hasKeepAlive = false
  hasUpgrade = false
  /** An element is not a token, so it names no field. It is ignored. */
  hasInvalidElement = false
  readonly #cursor = new ListCursor()
  /** Pairs of start and end positions of the field names that are listed as hop-by-hop. */
  readonly #listedNames: number[] = []

  /** Parses the fields. Returns false if they list too many names. */
  read(head: HeadParser): boolean {
    this.hasClose = false
    this.hasKeepAlive = false
    this.hasUpgrade = false
    this.hasInvalidElement = false
    clearList(this.#listedNames)
    if (!head.has(field.connection)) return true
    for (let index = 0; index < head.fieldCount; index++) {
      if (head.code(index) === field.connection && !this.#readField(head, index)) return false
    }
    return true
  }

  /** Whether `Connection` lists the field at `index`, which must then not be forwarded. */
  listsField(head: HeadParser, index: number): boolean {
    if (this.#listedNames.length === 0) return false
    const from = head.nameFrom(index)
    const length = head.nameTo(index) - from
    for (let at = 0; at < this.#listedNames.length; at += 2) {
      const listedFrom = this.#listedNames[at] ?? 0
      const listedTo = this.#listedNames[at + 1] ?? 0
      if (listedTo - listedFrom === length && isSameName(head, listedFrom, index)) return true
    }
    return false
  }

  #readField(head: HeadParser, index: number): boolean {
    const cursor = this.#cursor
    cursor.start(head, index)
    while (cursor.next()) {
      const { from, to } = cursor
      if (head.equalsIgnoreCase(from, to, closeToken)) this.hasClose = true
      else if (head.equalsIgnoreCase(from, to, keepAliveToken)) this.hasKeepAlive = true
      else if (head.equalsIgnoreCase(from, to, upgradeToken)) this.hasUpgrade = true
      else if (!cursor.isToken) this.hasInvalidElement = true
      else if (this.#listedNames.length < 2 * maxListedNames) this.#listedNames.push(from, to)
      else return false
    }
    return true
  }
}

function isSameName(head: HeadParser, from: number, index: number): boolean {
  const nameFrom = head.nameFrom(index)
  const length = head.nameTo(index) - nameFrom
  for (let at = 0; at < length; at++) {
    const listed = foldedByte[head.bytes[from + at] ?? 0]
    if (listed !== foldedByte[head.bytes[nameFrom + at] ?? 0]) return false
  }
  return true
}

/**
 * Iterates over the elements of a comma-separated field value, skipping empty ones (RFC 9110
 * §5.6.1).
 */
export class ListCursor {
  from = 0
  to = 0
  #bytes: Uint8Array = new Uint8Array(0)
  #at = 0
  #end = 0

  start(head: HeadParser, index: number): void {
    this.#bytes = head.bytes
    this.#at = head.valueFrom(index)
    this.#end = head.valueTo(index)
  }

  next(): boolean {
    const bytes = this.#bytes
    while (this.#at < this.#end && (isBlank(bytes[this.#at]) || bytes[this.#at] === comma)) {
      this.#at++
    }
    if (this.#at >= this.#end) return false
    this.from = this.#at
    while (this.#at < this.#end && bytes[this.#at] !== comma) this.#at++
    this.to = this.#at
    while (isBlank(bytes[this.to - 1])) this.to--
    return true
  }

  get isToken(): boolean {
    return skipWhile(isTokenByte, this.#bytes, this.from, this.to) === this.to
  }
}
