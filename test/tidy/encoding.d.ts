// The globals of the web platform that pure code may use. They only convert text.
declare class TextEncoder {
  encode(text: string): Uint8Array
}
declare function btoa(binary: string): string
declare function atob(base64: string): string
