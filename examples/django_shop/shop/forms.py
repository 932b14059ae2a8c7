"""What the shop accepts."""

from django import forms

from shop.models import Product, Tenant


class OrderForm(forms.Form):
    product = forms.ModelChoiceField(None, to_field_name="name", empty_label=None)
    email = forms.EmailField(initial="ada@example.com")

    def __init__(self, tenant: Tenant, data=None) -> None:
        super().__init__(data)
        self.fields["product"].queryset = tenant.products.order_by("pk")


class ProductForm(forms.ModelForm):
    class Meta:
        model = Product
        fields = ("name", "cents", "stock")


class ReportForm(forms.Form):
    time = forms.TimeField(initial="07:00")
    zone = forms.CharField(initial="Europe/Lisbon")
    recipient = forms.EmailField(initial="owner@example.com")
