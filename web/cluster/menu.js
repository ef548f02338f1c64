// The menus of the members in the picture: the buttons of a member open beside it, where their effect is visible.
// Each member has a transparent button of the page above its circle, because the parts of a picture cannot have
// the focus.

import { el, reconcile } from "../shared/dom.js";

export function makeMenus() {
  const element = el("div", { class: "menus" });
  const menu = el("div", {
    class: "menu",
    popover: "auto",
    role: "group",
    // The click changes the member, so its buttons are out of date.
    onclick: ({ target }) => target.closest("button") && menu.hidePopover(),
  });
  // As the first item of the list below.
  menu.reconcileKey = "";
  element.append(menu);

  const makeButton = (name, buttonsOf) => {
    const label = `Actions of ${name}`;
    const fill = () => {
      menu.setAttribute("aria-label", label);
      menu.replaceChildren(el("b", {}, name), buttonsOf(name));
    };
    const button = el("button", { type: "button", "aria-label": label, title: label, onclick: fill });
    button.popoverTargetElement = menu;
    return button;
  };

  return {
    element,
    /** `buttonsOf(name)` returns an element, and `placeOf(name)` the place in the picture, as parts of its size. */
    update(all, buttonsOf, placeOf) {
      reconcile(
        element,
        [menu, ...(buttonsOf ? all : [])],
        (item) => item.name ?? "",
        ({ name }) => makeButton(name, buttonsOf),
        (button, { name }) => {
          if (button === menu) return;
          const { x, y, size } = placeOf(name);
          Object.assign(button.style, { left: `${100 * x}%`, top: `${100 * y}%`, width: `${100 * size}%` });
        },
      );
    },
  };
}
