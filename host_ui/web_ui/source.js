// Where view states come from, and commands go. Both kinds call
//   listener.about(facts), listener.viewState(viewState)   what host_ui/web_ui/presenter.py makes
//   listener.loaded(bytes)                         as long as it is on its way
//   listener.gone(why)                             nothing comes any more; it goes on by itself if it can
// and have sendCommand(name, ...how), which is done to the cluster.

const SILENT_MS = 2500;
const AGAIN_MS = 1000;
const STUCK_S = 20; // on a slow phone, the scenario of a lesson takes long, too

/** The nodes live in this browser. */
export class Demo {
  constructor(listener) {
    this.listener = listener;
    this.begin();
  }

  begin() {
    this.worker = new Worker("worker.js", { type: "module" });
    this.worker.onmessage = ({ data }) => {
      if (data.viewState) {
        this.wait();
        this.listener.viewState(JSON.parse(data.viewState));
      } else if (data.about) this.listener.about(JSON.parse(data.about));
      else this.listener.loaded(data.loaded);
    };
    this.worker.onerror = (error) => {
      this.listener.gone(`The nodes have stopped: ${error.message || "this browser may be too old"}`);
    };
  }

  /** For the next view state. Only seconds in which this page is visible and runs count: in a hidden
   * or frozen tab, and while the computer sleeps, the worker stands still through no fault of the app. */
  wait(seconds = 0) {
    clearTimeout(this.silence);
    if (seconds >= STUCK_S) this.renew();
    else this.silence = setTimeout(() => this.wait(document.hidden ? 0 : seconds + 1), 1000);
  }

  /** An app can keep Python from everything else: then only a new one helps. */
  renew() {
    this.worker.terminate();
    this.listener.gone("Your app blocked this page. The nodes start again.");
    this.begin();
  }

  sendCommand(...command) {
    this.worker.postMessage(command);
  }
}

/** A cluster behind `raftnow web`. */
export class Cluster {
  constructor(listener) {
    this.listener = listener;
    this.begin();
  }

  begin() {
    this.socket = new WebSocket(new URL("socket", location.href.replace(/^http/, "ws")));
    this.wait();
    this.socket.onmessage = ({ data }) => {
      this.wait();
      const { about, viewState } = JSON.parse(data);
      if (about) this.listener.about(about);
      else this.listener.viewState(viewState);
    };
    this.socket.onclose = ({ reason }) => this.lose(reason);
  }

  /** For the next view state, but not for long. */
  wait() {
    clearTimeout(this.silence);
    this.silence = setTimeout(() => this.lose(), SILENT_MS);
  }

  lose(reason) {
    clearTimeout(this.silence);
    this.socket.onclose = this.socket.onmessage = null;
    this.socket.close();
    this.listener.gone(reason || "The computer where raftnow runs does not answer. This page goes on looking for it.");
    setTimeout(() => this.begin(), AGAIN_MS);
  }

  sendCommand(...command) {
    if (this.socket.readyState === WebSocket.OPEN) this.socket.send(JSON.stringify(command));
  }
}
