// A fake of Chromium's `navigator.serial`, connected to the boards of tests/web_ui/web_serial.py.
// It runs in each window before any other script. DOOR is the URL of that module's server.
// Error names, messages and conditions are copied from Chromium's modules/serial.

if (self.isSecureContext) {
  const secret = Symbol();
  const refuse = (name, text) => Promise.reject(new DOMException(text, name));
  const lost = () => new DOMException("The device has been lost.", "NetworkError");

  // A WebSocket connection. Responses to `ask` arrive in request order.
  class Line {
    #socket;
    #waiting = [];

    constructor(path, { heard, ended }) {
      this.#socket = new WebSocket(DOOR + path);
      this.#socket.binaryType = "arraybuffer";
      this.#socket.onmessage = ({ data }) => {
        const said = typeof data === "string" ? JSON.parse(data) : { data: new Uint8Array(data) };
        if ("answer" in said) this.#waiting.shift().resolve(said.answer);
        else heard(said);
      };
      this.#socket.onclose = () => {
        for (const { reject } of this.#waiting.splice(0)) reject(lost());
        ended?.();
      };
      this.open = new Promise((resolve) => (this.#socket.onopen = resolve));
    }

    async ask(what) {
      await this.open;
      if (this.#socket.readyState !== WebSocket.OPEN) throw lost();
      return new Promise((resolve, reject) => {
        this.#waiting.push({ resolve, reject });
        this.#socket.send(ArrayBuffer.isView(what) || what instanceof ArrayBuffer ? what : JSON.stringify(what));
      });
    }

    close() {
      this.#socket.close();
    }
  }

  class SerialPort extends EventTarget {
    onconnect = null;
    ondisconnect = null;
    connected = true;
    #plug; // {token, vendor, product}
    #line = null; // while it is open
    #isOpening = false;
    #isClosing = false;
    #size;
    #come = []; // received chunks that the page has not read
    #isWanted = false; // whether the page has a read pending
    #readable = null;
    #source; // its controller
    #writable = null;
    #sink;
    #isLost = false;

    constructor(key, plug) {
      if (key !== secret) throw new TypeError("Illegal constructor");
      super();
      this.#plug = plug;
    }

    getInfo() {
      return { usbVendorId: this.#plug.vendor, usbProductId: this.#plug.product };
    }

    async open(options) {
      if (options?.baudRate === undefined) throw new TypeError("required member baudRate is undefined.");
      if (this.#isOpening) return refuse("InvalidStateError", "A call to open() is already in progress.");
      if (this.#line) return refuse("InvalidStateError", "The port is already open.");
      const { baudRate, dataBits = 8, stopBits = 1, parity = "none", bufferSize = 255 } = options;
      if (!(baudRate > 0)) throw new TypeError("Requested baud rate must be greater than zero.");
      if (dataBits !== 7 && dataBits !== 8) throw new TypeError("Requested number of data bits must be 7 or 8.");
      if (!["none", "even", "odd"].includes(parity)) throw new TypeError(`'${parity}' is not a valid ParityType.`);
      if (stopBits !== 1 && stopBits !== 2) throw new TypeError("Requested number of stop bits must be 1 or 2.");
      if (!(bufferSize > 0 && bufferSize <= 1 << 24)) throw new TypeError("Requested buffer size is out of range.");
      this.#size = bufferSize;
      this.#isOpening = true;
      const line = new Line(`port/${this.#plug.token}`, {
        heard: (said) => (said.data ? this.#hear(said.data) : this.#lose()),
        ended: () => this.#line === line && this.#end(),
      });
      const isOpen = await line.ask({ baudRate }).catch(() => false);
      this.#isOpening = false;
      if (!isOpen) return refuse("NetworkError", "Failed to open serial port.");
      this.#line = line;
      this.#isLost = false;
      this.#come = [];
    }

    get readable() {
      if (this.#readable || !this.#line || this.#isClosing || this.#isLost) return this.#readable;
      this.#readable = new ReadableStream({
        type: "bytes",
        start: (source) => void (this.#source = source),
        pull: () => {
          this.#isWanted = true;
          this.#give();
        },
        cancel: () => {
          this.#come = [];
          this.#readable = null;
        },
      });
      return this.#readable;
    }

    get writable() {
      if (this.#writable || !this.#line || this.#isClosing) return this.#writable;
      const end = () => void (this.#writable = null);
      this.#writable = new WritableStream({
        start: (sink) => void (this.#sink = sink),
        write: async (chunk) => {
          if (!ArrayBuffer.isView(chunk) && !(chunk instanceof ArrayBuffer))
            throw new TypeError("The provided value is not of type '(ArrayBuffer or ArrayBufferView)'.");
          if (await this.#line.ask(chunk)) return;
          this.#writable = null;
          throw new DOMException("An unknown system error has occurred.", "UnknownError");
        },
        close: end,
        abort: end,
      });
      return this.#writable;
    }

    async setSignals(signals = {}) {
      if (!this.#line) return refuse("InvalidStateError", "The port is closed.");
      const { dataTerminalReady: dtr, requestToSend: rts, break: brk } = signals;
      if (dtr === undefined && rts === undefined && brk === undefined)
        throw new TypeError("Signals dictionary must contain at least one member.");
      if (!(await this.#line.ask({ dtr, rts }))) return refuse("NetworkError", "Failed to set control signals.");
    }

    async close() {
      if (!this.#line) return refuse("InvalidStateError", "The port is already closed.");
      if (this.#isClosing) return refuse("InvalidStateError", "A call to close() is already in progress.");
      this.#isClosing = true;
      try {
        // These calls throw if a stream is still locked.
        if (this.#readable) await this.#readable.cancel();
        if (this.#writable) await this.#writable.abort(new DOMException("The port is closed.", "InvalidStateError"));
        await this.#line?.ask("close").catch(() => {});
        this.#line?.close();
        this.#line = null;
      } finally {
        this.#isClosing = false;
      }
    }

    #hear(data) {
      if (this.#isLost) return;
      this.#come.push(data);
      if (this.#readable) this.#give();
    }

    #give() {
      if (!this.#isWanted || !this.#come.length) return;
      this.#isWanted = false;
      const request = this.#source.byobRequest;
      const [first] = this.#come;
      const chunk = first.slice(0, Math.min(this.#size, request?.view.byteLength ?? Infinity));
      if (chunk.length < first.length) this.#come[0] = first.subarray(chunk.length);
      else this.#come.shift();
      if (!request) return this.#source.enqueue(chunk);
      new Uint8Array(request.view.buffer, request.view.byteOffset).set(chunk);
      request.respond(chunk.length);
    }

    // The cable is unplugged. The port stays open until the page or the browser closes it.
    #lose() {
      this.#isLost = true;
      if (this.#readable) this.#source.error(lost());
      this.#readable = null;
    }

    #end() {
      this.#lose();
      if (this.#writable) this.#sink.error(lost());
      this.#line = this.#writable = null;
    }
  }

  class Serial extends EventTarget {
    onconnect = null;
    ondisconnect = null;

    constructor(key) {
      if (key !== secret) throw new TypeError("Illegal constructor");
      super();
    }

    async getPorts() {
      return (await control.ask(["ports"])).map(portAt);
    }

    async requestPort({ filters = [] } = {}) {
      if (!navigator.userActivation.isActive)
        return refuse("SecurityError", "Must be handling a user gesture to show a permission request.");
      for (const { usbVendorId: vendor, usbProductId: product } of filters) {
        if (vendor === undefined && product === undefined)
          throw new TypeError("A filter must provide a property to filter by.");
        if (vendor === undefined)
          throw new TypeError("A filter containing a usbProductId must also specify a usbVendorId.");
      }
      const plug = await control.ask(["request", filters]);
      return plug ? portAt(plug) : refuse("NotFoundError", "No port selected by the user.");
    }
  }

  const serial = new Serial(secret);
  const ports = new Map(); // by token
  const portAt = (plug) => {
    if (!ports.has(plug.token)) ports.set(plug.token, new SerialPort(secret, plug));
    return ports.get(plug.token);
  };
  const control = new Line("ports", {
    heard({ event: type, plug }) {
      const port = portAt(plug);
      port.connected = type === "connect";
      for (const target of [port, serial]) {
        const event = Object.defineProperty(new Event(type, { bubbles: true }), "target", { value: port });
        target[`on${type}`]?.(event);
        target.dispatchEvent(event);
      }
    },
  });
  Object.assign(self, { Serial, SerialPort });
  Object.defineProperty(Object.getPrototypeOf(navigator), "serial", { get: () => serial, configurable: true });
}
